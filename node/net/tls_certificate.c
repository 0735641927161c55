// SPDX-License-Identifier: Apache-2.0
// Reading names and dates from certificates.
#include "node/base/mem.h"
#include "node/net/client_socket.h"
#include "node/net/proxy_header.h"
#include "node/net/tls_internal.h"
#include <ctype.h>
#include <openssl/x509v3.h>
#include <time.h>

char *tls_name_text(const X509_NAME *name)
{
    BIO *text = BIO_new(BIO_s_mem());
    char *bytes = NULL;
    long len = 0;
    if (text && X509_NAME_print_ex(text, name, 0, XN_FLAG_RFC2253 & ~ASN1_STRFLGS_ESC_MSB) > 0) {
        len = BIO_get_mem_data(text, &bytes);
    }
    char *copy = mem_strndup(bytes ? bytes : "", (size_t)len);
    BIO_free(text);
    return copy;
}

int64_t tls_time_seconds(const ASN1_TIME *time)
{
    struct tm parts;
    return ASN1_TIME_to_tm(time, &parts) == 1 ? timegm(&parts) : 0;
}

void tls_format_time(int64_t seconds, char out[32])
{
    const time_t at = (time_t)seconds;
    struct tm parts;
    if (!gmtime_r(&at, &parts) || strftime(out, 32, "%Y-%m-%dT%H:%M:%SZ", &parts) == 0) {
        out[0] = '\0';
    }
}

bool tls_certificate_names_host(X509 *certificate, const char *host)
{
    // To OpenSSL, a leading dot would mean any host of that domain.
    return X509_check_ip_asc(certificate, host, 0) == 1 ||
           (host[0] != '.' && X509_check_host(certificate, host, 0, 0, NULL) == 1);
}

// Returns NULL for a string with a NUL in it, which would otherwise pass for a shorter name.
static char *string_text(const ASN1_STRING *string)
{
    unsigned char *bytes = NULL;
    const int len = ASN1_STRING_to_UTF8(&bytes, string);
    char *copy = len > 0 && !memchr(bytes, 0, (size_t)len) ? mem_strndup(bytes, (size_t)len) : NULL;
    OPENSSL_free(bytes);
    return copy;
}

// Several common names are joined by commas, as RabbitMQ does.
static char *common_name(X509 *certificate)
{
    const X509_NAME *subject = X509_get_subject_name(certificate);
    struct buf names = {0};
    for (int i = -1; (i = X509_NAME_get_index_by_NID(subject, NID_commonName, i)) >= 0;) {
        char *name = string_text(X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, i)));
        if (!name) {
            names.len = 0;
            break;
        }
        buf_printf(&names, "%s%s", names.len > 0 ? "," : "", name);
        free(name);
    }
    char *joined = names.len > 0 ? mem_strndup(names.ptr, names.len) : NULL;
    buf_deinit(&names);
    return joined;
}

static char *general_name_text(const GENERAL_NAME *name)
{
    if (name->type == GEN_IPADD) {
        char host[CLIENT_HOST_BYTES];
        const int len = ASN1_STRING_length(name->d.iPAddress);
        if (len != 4 && len != 16) {
            return NULL;
        }
        address_format(span_of(ASN1_STRING_get0_data(name->d.iPAddress), (size_t)len), host);
        return mem_strndup(host, strlen(host));
    }
    if (name->type == GEN_OTHERNAME) {
        const ASN1_TYPE *value = name->d.otherName->value;
        const bool is_text = value->type == V_ASN1_UTF8STRING || value->type == V_ASN1_IA5STRING;
        return is_text ? string_text(value->value.asn1_string) : NULL;
    }
    return string_text(name->d.ia5);
}

static char *alternative_name(X509 *certificate, const struct config_cert_login *login)
{
    const char *type_name = login->san_type;
    const int type = strcmp(type_name, "dns") == 0     ? GEN_DNS
                     : strcmp(type_name, "ip") == 0    ? GEN_IPADD
                     : strcmp(type_name, "email") == 0 ? GEN_EMAIL
                     : strcmp(type_name, "uri") == 0   ? GEN_URI
                                                       : GEN_OTHERNAME;
    GENERAL_NAMES *names = X509_get_ext_d2i(certificate, NID_subject_alt_name, NULL, NULL);
    char *text = NULL;
    uint32_t seen = 0;
    for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
        const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, i);
        if (name->type == type && seen++ == login->san_index) {
            text = general_name_text(name);
        }
    }
    GENERAL_NAMES_free(names);
    return text;
}

static char *login_name(X509 *certificate, const struct config_cert_login *login)
{
    if (strcmp(login->from, "distinguished_name") == 0) {
        return tls_name_text(X509_get_subject_name(certificate));
    }
    return strcmp(login->from, "common_name") == 0 ? common_name(certificate)
                                                   : alternative_name(certificate, login);
}

char *client_socket_certificate_name(const struct client_socket *socket,
                                     const struct config_cert_login *which)
{
    const bool is_verified = socket->tls && socket->tls->subject;
    return is_verified ? login_name(SSL_get0_peer_certificate(tls_ssl_of(&socket->transport)), which) : NULL;
}

static void copy_in_lower_case(char *to, size_t size, const char *from, size_t len)
{
    for (size_t i = 0; i < len && i + 1 < size; i++) {
        to[i] = (char)tolower((unsigned char)from[i]);
    }
}

// A suite of TLS 1.2 is named TLS_EXCHANGE_WITH_CIPHER_HASH. One of TLS 1.3 works with any key exchange.
static void describe_cipher(const SSL_CIPHER *cipher, struct client_tls *out)
{
    out->cipher = SSL_CIPHER_standard_name(cipher);
    const char *name = out->cipher ? out->cipher : "TLS_", *with = strstr(name, "_WITH_");
    const char *exchange = with && with > name + 4 ? name + 4 : "any";
    const char *hash = SSL_CIPHER_is_aead(cipher) ? "aead" : strrchr(name, '_') + 1;
    copy_in_lower_case(out->key_exchange, sizeof(out->key_exchange), exchange,
                       exchange == name + 4 ? (size_t)(with - exchange) : strlen(exchange));
    copy_in_lower_case(out->hash, sizeof(out->hash), hash, strlen(hash));
}

struct client_tls *tls_client_describe(const struct transport *t, const struct config_cert_login *login)
{
    const SSL *ssl = tls_ssl_of(t);
    struct client_tls *out = mem_zalloc(sizeof(*out));
    out->protocol = SSL_version(ssl) == TLS1_3_VERSION ? "tlsv1.3" : "tlsv1.2";
    describe_cipher(SSL_get_current_cipher(ssl), out);
    X509 *certificate = SSL_get0_peer_certificate(ssl);
    if (!certificate || SSL_get_verify_result(ssl) != X509_V_OK) {
        return out;
    }
    char from[32], to[32], validity[80];
    tls_format_time(tls_time_seconds(X509_get0_notBefore(certificate)), from);
    tls_format_time(tls_time_seconds(X509_get0_notAfter(certificate)), to);
    out->validity = mem_strndup(validity, (size_t)snprintf(validity, sizeof(validity), "%s - %s", from, to));
    BIGNUM *serial = ASN1_INTEGER_to_BN(X509_get0_serialNumber(certificate), NULL);
    out->serial = serial ? BN_bn2dec(serial) : NULL;
    BN_free(serial);
    out->subject = tls_name_text(X509_get_subject_name(certificate));
    out->issuer = tls_name_text(X509_get_issuer_name(certificate));
    out->login_name = login ? login_name(certificate, login) : NULL;
    return out;
}

void tls_client_free(struct client_tls *tls)
{
    if (tls) {
        OPENSSL_free(tls->serial);
        free(tls->subject);
        free(tls->issuer);
        free(tls->validity);
        free(tls->login_name);
        free(tls);
    }
}
