// SPDX-License-Identifier: Apache-2.0
// Shows ThreadSanitizer the order that the reference count of an SSL_CTX gives. Only builds with SAN=thread
// link this file.
//
// After a reload, the thread that drops the last reference frees the old context. OpenSSL counts references
// with atomic instructions, which the sanitizer does not see in an uninstrumented library. So the two calls
// that drop a reference take a lock here. Like any lock, it can hide a race between the threads that take it.
#include <dlfcn.h>
#include <openssl/ssl.h>
#include <pthread.h>

static pthread_mutex_t lock = PTHREAD_RECURSIVE_MUTEX_INITIALIZER_NP;

void SSL_CTX_free(SSL_CTX *ctx)
{
    __typeof__(&SSL_CTX_free) real = dlsym(RTLD_NEXT, "SSL_CTX_free");
    pthread_mutex_lock(&lock);
    real(ctx);
    pthread_mutex_unlock(&lock);
}

void SSL_free(SSL *ssl)
{
    __typeof__(&SSL_free) real = dlsym(RTLD_NEXT, "SSL_free");
    pthread_mutex_lock(&lock);
    real(ssl);
    pthread_mutex_unlock(&lock);
}
