// SPDX-License-Identifier: Apache-2.0
// Issues P-256 certificates that are good for both ends of a connection.
#include "node/net/trial_ca.h"
#include "node/net/tls_internal.h"
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <openssl/x509v3.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    AUTHORITY_DAYS = 3650,
    HOST_DAYS = 365,
    CLOCK_SKEW_S = 3600,  // Certificates are valid from this long ago.
    COMMON_NAME_MAX = 64,
};

struct identity {
    X509 *certificate;
    EVP_PKEY *key;
};

static void identity_free(struct identity *id)
{
    X509_free(id->certificate);
    EVP_PKEY_free(id->key);
}

static bool add_extension(X509 *certificate, X509 *issuer, int nid, const char *value)
{
    X509V3_CTX ctx = {0};
    X509V3_set_ctx(&ctx, issuer, certificate, NULL, NULL, 0);
    X509_EXTENSION *extension = X509V3_EXT_conf_nid(NULL, &ctx, nid, value);
    const bool is_added = extension && X509_add_ext(certificate, extension, -1) == 1;
    X509_EXTENSION_free(extension);
    return is_added;
}

static bool set_random_serial(X509 *certificate)
{
    BIGNUM *serial = BN_new();
    const bool is_set = serial && BN_rand(serial, 127, BN_RAND_TOP_ANY, BN_RAND_BOTTOM_ANY) == 1 &&
                        BN_to_ASN1_INTEGER(serial, X509_get_serialNumber(certificate));
    BN_free(serial);
    return is_set;
}

static bool set_validity(X509 *c, int days)
{
    return set_random_serial(c) && X509_gmtime_adj(X509_getm_notBefore(c), -CLOCK_SKEW_S) &&
           X509_time_adj_ex(X509_getm_notAfter(c), days, 0, NULL);
}

// Without an `authority` the certificate is that of a new authority.
static bool create(struct identity *out, const char *name, const char *alternatives,
                   const struct identity *authority)
{
    out->key = EVP_EC_gen("P-256");
    X509 *c = out->certificate = X509_new();
    const struct identity *signer = authority ? authority : out;
    const int name_len = (int)strnlen(name, COMMON_NAME_MAX);
    return c && out->key && X509_set_version(c, X509_VERSION_3) &&
           set_validity(c, authority ? HOST_DAYS : AUTHORITY_DAYS) &&
           X509_NAME_add_entry_by_txt(X509_get_subject_name(c), "CN", MBSTRING_UTF8, (const uint8_t *)name,
                                      name_len, -1, 0) &&
           X509_set_issuer_name(c, X509_get_subject_name(signer->certificate)) &&
           X509_set_pubkey(c, out->key) &&
           add_extension(c, c, NID_basic_constraints, authority ? "critical,CA:FALSE" : "critical,CA:TRUE") &&
           add_extension(c, c, NID_key_usage,
                         authority ? "critical,digitalSignature" : "critical,keyCertSign,cRLSign") &&
           add_extension(c, c, NID_subject_key_identifier, "hash") &&
           (!authority || (add_extension(c, signer->certificate, NID_authority_key_identifier, "keyid") &&
                           add_extension(c, c, NID_ext_key_usage, "serverAuth,clientAuth") &&
                           add_extension(c, c, NID_subject_alt_name, alternatives))) &&
           X509_sign(c, signer->key, EVP_sha256()) > 0;
}

static bool write_pem(const char *dir, const char *name, const struct identity *id, bool is_key,
                      struct buf *report)
{
    char path[PATH_MAX];
    snprintf(path, sizeof(path), "%s/%s.%s", dir, name, is_key ? "key" : "pem");
    const int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, is_key ? 0600 : 0644);
    BIO *file = fd < 0 ? NULL : BIO_new_fd(fd, BIO_CLOSE);
    const bool is_written =
        file && (is_key ? PEM_write_bio_PrivateKey(file, id->key, NULL, NULL, 0, NULL, NULL)
                        : PEM_write_bio_X509(file, id->certificate));
    if (is_written) {
        buf_printf(report, "wrote %s\n", path);
    } else {
        buf_printf(report, "cannot write %s: %s%s\n", path, strerror(errno),
                   errno == EEXIST ? "; to renew a host's certificate, put --renew before its name" : "");
    }
    BIO_free(file);
    return is_written;
}

static bool issue(const char *dir, const char *file_name, const char *name, const char *alternatives,
                  const struct identity *authority, struct identity *out, struct buf *report)
{
    if (!create(out, name, alternatives, authority)) {
        buf_printf(report, "cannot make a certificate for %s: %s\n", name, tls_take_error());
        return false;
    }
    return write_pem(dir, file_name, out, true, report) && write_pem(dir, file_name, out, false, report);
}

static X509 *read_certificate(const char *path)
{
    BIO *file = BIO_new_file(path, "r");
    X509 *certificate = file ? PEM_read_bio_X509(file, NULL, NULL, NULL) : NULL;
    BIO_free(file);
    return certificate;
}

static bool open_authority(const char *dir, bool may_create, struct identity *out, struct buf *report)
{
    char path[PATH_MAX];
    snprintf(path, sizeof(path), "%s/ca.pem", dir);
    if (may_create && access(path, F_OK) != 0) {
        return issue(dir, "ca", "Warren trial CA", NULL, NULL, out, report);
    }
    out->certificate = read_certificate(path);
    snprintf(path, sizeof(path), "%s/ca.key", dir);
    BIO *file = BIO_new_file(path, "r");
    out->key = file ? PEM_read_bio_PrivateKey(file, NULL, NULL, NULL) : NULL;
    BIO_free(file);
    if (!out->certificate || !out->key || X509_check_private_key(out->certificate, out->key) != 1) {
        buf_printf(report, "cannot use ca.pem and ca.key in %s: %s\n", dir, tls_take_error());
        return false;
    }
    return true;
}

static bool issue_for_host(const char *dir, const char *names, const struct identity *authority,
                           struct buf *report)
{
    struct buf alternatives = {0};
    char name[NAME_MAX];
    for (const char *at = names; *at; at += strcspn(at, ","), at += *at == ',') {
        uint8_t address[16];
        snprintf(name, sizeof(name), "%.*s", (int)strcspn(at, ","), at);
        const bool is_address =
            inet_pton(AF_INET, name, address) == 1 || inet_pton(AF_INET6, name, address) == 1;
        buf_printf(&alternatives, "%s%s:%s", at == names ? "" : ",", is_address ? "IP" : "DNS", name);
    }
    buf_u8(&alternatives, 0);
    snprintf(name, sizeof(name), "%.*s", (int)strcspn(names, ","), names);
    struct identity id = {0};
    const bool is_issued = issue(dir, name, name, (const char *)alternatives.ptr, authority, &id, report);
    identity_free(&id);
    buf_deinit(&alternatives);
    return is_issued;
}

// A node may be watching the file, so it is replaced whole, and stays readable for everybody.
static bool replace_certificate(const char *path, X509 *certificate, struct buf *report)
{
    char partial[PATH_MAX + 16];
    snprintf(partial, sizeof(partial), "%s.partial-XXXXXX", path);
    const int fd = mkostemp(partial, O_CLOEXEC);
    BIO *file = fd < 0 ? NULL : BIO_new_fd(fd, BIO_CLOSE);
    const bool is_written = file && PEM_write_bio_X509(file, certificate) && fchmod(fd, 0644) == 0 &&
                            fsync(fd) == 0 && rename(partial, path) == 0;
    if (is_written) {
        buf_printf(report, "wrote %s\n", path);
    } else {
        buf_printf(report, "cannot write %s: %s\n", path, strerror(errno));
        unlink(partial);
    }
    BIO_free(file);
    return is_written;
}

static bool renew(const char *dir, const char *host, const struct identity *authority, struct buf *report)
{
    char path[PATH_MAX];
    snprintf(path, sizeof(path), "%s/%s.pem", dir, host);
    X509 *c = read_certificate(path);
    bool is_renewed = false;
    if (strchr(host, ',')) {
        buf_printf(report, "a renewal keeps the certificate's names, so give only the first of '%s'\n", host);
    } else if (c && (X509_check_ca(c) || X509_verify(c, authority->key) != 1)) {
        buf_printf(report, "%s is not a host's certificate from this authority\n", path);
    } else if (!c || !set_validity(c, HOST_DAYS) || X509_sign(c, authority->key, EVP_sha256()) <= 0) {
        buf_printf(report, "cannot renew %s: %s\n", path, tls_take_error());
    } else {
        is_renewed = replace_certificate(path, c, report);
    }
    X509_free(c);
    return is_renewed;
}

enum rc trial_ca_issue(const char *dir, char *const *hosts, int count, bool is_renewal, struct buf *report)
{
    static const char allowed[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_:*,";
    for (int i = 0; i < count; i++) {
        if (hosts[i][0] == '\0' || strchr(".-,", hosts[i][0]) ||
            hosts[i][strspn(hosts[i], allowed)] != '\0') {
            buf_printf(report, "'%s' is not a host name or address\n", hosts[i]);
            return RC_INVALID;
        }
    }
    if (!is_renewal && mkdir(dir, 0755) != 0 && errno != EEXIST) {
        buf_printf(report, "cannot create %s: %s\n", dir, strerror(errno));
        return RC_IO;
    }
    struct identity authority = {0};
    bool is_good = open_authority(dir, !is_renewal, &authority, report);
    for (int i = 0; is_good && i < count; i++) {
        is_good = is_renewal ? renew(dir, hosts[i], &authority, report)
                             : issue_for_host(dir, hosts[i], &authority, report);
    }
    identity_free(&authority);
    return is_good ? RC_OK : RC_IO;
}
