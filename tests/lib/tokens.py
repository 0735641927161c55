"""Keys and tokens for the OAuth 2 tests. They come from PyJWT and do not depend on Warren."""
import functools
import json
import time

import jwt
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

EVERYTHING = "rabbitmq.configure:*/* rabbitmq.write:*/*/* rabbitmq.read:*/*/*"
GENERATORS = {
    "RS256": lambda: rsa.generate_private_key(65537, 2048),
    "ES256": lambda: ec.generate_private_key(ec.SECP256R1()),
    "ES384": lambda: ec.generate_private_key(ec.SECP384R1()),
    "ES512": lambda: ec.generate_private_key(ec.SECP521R1()),
    "EdDSA": ed25519.Ed25519PrivateKey.generate,
}


class Key:
    def __init__(self, kid, algorithm="ES256", private=None):
        self.kid, self.algorithm, self.private = kid, algorithm, private or GENERATORS[algorithm]()

    def pem(self):
        return self.private.public_key().public_bytes(
            serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
        )

    def jwk(self, **more):
        members = jwt.get_algorithm_by_name(self.algorithm).to_jwk(self.private.public_key(), as_dict=True)
        return {**members, "kid": self.kid, **more}

    def setting(self, directory, prefix="auth_oauth2"):
        """Writes the public key to a file, and returns the configuration line for it."""
        path = f"{directory}/{self.kid}.pem"
        with open(path, "wb") as f:
            f.write(self.pem())
        return f"{prefix}.signing_keys.{self.kid} = {path}\n"

    def token(self, lasts_s=3600, algorithm=None, headers=None, **claims):
        """A claim or header that is None is left out."""
        claims = {
            "sub": "alice",
            "aud": "rabbitmq",
            "exp": time.time() + lasts_s,
            "scope": EVERYTHING,
            **claims,
        }
        headers = {"kid": self.kid, **(headers or {})}
        algorithm = algorithm or self.algorithm
        payload = json.dumps(without_none(claims), separators=(",", ":")).encode()
        # jwt.encode would refuse the malformed claims that some tests need.
        return jwt.PyJWS().encode(payload, jwt.Key.load(self.private, algorithm), algorithm,
                                  without_none(headers))


def without_none(values):
    return {name: value for name, value in values.items() if value is not None}


@functools.cache
def rsa_key():
    """RSA keys are slow to make, so the tests share one."""
    return Key("rsa", "RS256")
