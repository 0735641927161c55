// Signing in at an identity provider: the authorization code flow (RFC 6749) with PKCE (RFC 7636), and
// refresh tokens. The tokens are kept for this browser tab only. The node checks the access token.

const PENDING_KEY = "warren.sign-in";
const TOKENS_KEY = "warren.tokens";
const RETURN_ROUTE = "#/sign-in?";
const TIMEOUT_MS = 15000;
const RETRY_MS = 5000;

/**
 * @typedef {object} Tokens
 * @property {string} access
 * @property {string} [refresh]
 * @property {string} [id] Only a hint for signing out.
 * @property {number} [renewAt]
 * @property {ResourceServer} [server] With the endpoints that were discovered. A posted token has none.
 */

class Refusal extends Error {}

const consoleUrl = () => new URL(".", location.href).href;
// This is RabbitMQ's address, so that a client that was registered for it keeps working.
const redirectUri = () => `${consoleUrl()}js/oidc-oauth/login-callback.html`;

/** @param {Uint8Array} bytes */
const base64url = (bytes) =>
    btoa(String.fromCharCode(...bytes))
        .replace(/\+/g, "-")
        .replace(/\//g, "_")
        .replace(/=/g, "");
const randomText = () => base64url(crypto.getRandomValues(new Uint8Array(32)));

/** @returns {Tokens | null} */
const storedTokens = () => JSON.parse(sessionStorage.getItem(TOKENS_KEY) ?? "null");
export const hasTokens = () => storedTokens() !== null;
/** @param {Tokens} tokens */
export const keepTokens = (tokens) => sessionStorage.setItem(TOKENS_KEY, JSON.stringify(tokens));
export const dropTokens = () => sessionStorage.removeItem(TOKENS_KEY);

/** @param {string} url @param {RequestInit} [options] */
async function fetchJson(url, options) {
    const signal = AbortSignal.timeout(TIMEOUT_MS);
    const response = await fetch(url, { ...options, signal, credentials: "omit" }).catch(() => {
        throw new Error(`${url.split("?")[0]} did not answer, or this page may not ask it.`);
    });
    const body = await response.json().catch(() => null);
    if (!response.ok || !body) {
        const why = body?.error_description ?? body?.reason ?? body?.error ?? `status ${response.status}`;
        const Kind = response.status === 400 || response.status === 401 ? Refusal : Error;
        throw new Kind(`The request to ${url.split("?")[0]} has failed: ${why}`);
    }
    return body;
}

/** @returns {Promise<SignInSettings>} */
export const signInSettings = () => fetchJson("api/auth/oauth2");

/** @param {string | undefined} endpoint @param {Record<string, string | undefined>} parameters */
function addressOf(endpoint, parameters) {
    if (!endpoint || !/^https?:\/\//i.test(endpoint)) {
        throw new Error("The provider's discovery document lacks an endpoint that signing in needs.");
    }
    const url = new URL(endpoint);
    for (const [name, value] of Object.entries(parameters)) {
        if (value !== undefined) {
            url.searchParams.set(name, value);
        }
    }
    return url.href;
}

/**
 * The configured token endpoint is the node's way to the provider, which a browser may not have.
 * @param {ResourceServer} server
 */
async function withEndpoints(server) {
    const found = server.metadata_url ? await fetchJson(server.metadata_url) : {};
    const endpoints = {
        issuer: found.issuer,
        authorization_endpoint: server.endpoints.authorization_endpoint ?? found.authorization_endpoint,
        end_session_endpoint: server.endpoints.end_session_endpoint ?? found.end_session_endpoint,
        token_endpoint: found.token_endpoint ?? server.endpoints.token_endpoint,
    };
    return { ...server, endpoints, sends_iss: found.authorization_response_iss_parameter_supported === true };
}

/** Leaves the page for the provider's. @param {ResourceServer} chosen */
export async function startSignIn(chosen) {
    if (chosen.idp_initiated) {
        location.assign(addressOf(chosen.provider_url, {}));
        return;
    }
    if (!crypto.subtle) {
        throw new Error("Browsers can sign in only if the console is served over HTTPS or from localhost.");
    }
    const server = await withEndpoints(chosen);
    const [state, verifier] = [randomText(), randomText()];
    const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier));
    const address = addressOf(server.endpoints.authorization_endpoint, {
        ...server.authorization_params,
        response_type: "code",
        client_id: server.client_id,
        redirect_uri: redirectUri(),
        scope: server.scopes,
        state,
        code_challenge: base64url(new Uint8Array(digest)),
        code_challenge_method: "S256",
    });
    sessionStorage.setItem(PENDING_KEY, JSON.stringify({ server, state, verifier, page: location.hash }));
    location.assign(address);
}

/**
 * In milliseconds, or NaN if the provider does not say.
 * @param {{access_token: string, expires_in?: number}} answer
 */
function lifetimeOf(answer) {
    if (answer.expires_in) {
        return answer.expires_in * 1000;
    }
    try {
        const claims = answer.access_token.split(".")[1].replace(/-/g, "+").replace(/_/g, "/");
        return JSON.parse(atob(claims)).exp * 1000 - Date.now();
    } catch {
        return NaN;
    }
}

/** @param {ResourceServer} server @param {Record<string, string>} grant @returns {Promise<Tokens>} */
async function requestTokens(server, grant) {
    const url = server.has_secret
        ? `api/auth/oauth2/token/${encodeURIComponent(server.id)}`
        : addressOf(server.endpoints.token_endpoint, {});
    const body = new URLSearchParams({ ...server.token_params, client_id: server.client_id ?? "", ...grant });
    const answer = await fetchJson(url, { method: "POST", body });
    if (typeof answer.access_token !== "string") {
        throw new Refusal("The provider has sent no access token.");
    }
    const lifetime = lifetimeOf(answer);
    const renewAt = Date.now() + Math.max(lifetime - 60000, lifetime / 2, 1000);
    const { access_token: access, refresh_token: refresh, id_token: id } = answer;
    return { server, access, refresh, id, renewAt };
}

export const isSigningIn = () =>
    location.hash.startsWith(RETURN_ROUTE) || document.querySelector("meta[name=access-token]") !== null;

/** Takes what the provider has sent out of the page and its address. @returns {Promise<Tokens>} */
export async function finishSignIn() {
    const posted = document.querySelector("meta[name=access-token]");
    const answer = new URLSearchParams(location.hash.slice(RETURN_ROUTE.length));
    const pending = JSON.parse(sessionStorage.getItem(PENDING_KEY) ?? "null");
    sessionStorage.removeItem(PENDING_KEY);
    history.replaceState(null, "", consoleUrl() + (pending?.page ?? ""));
    if (posted) {
        posted.remove();
        return { access: posted.getAttribute("content") ?? "" };
    }
    // RFC 9207: a provider that announces the parameter must send it.
    const issuer = pending?.server.endpoints.issuer;
    const iss = answer.get("iss");
    const isFromAnother = iss === null ? pending?.server.sends_iss : issuer && iss !== issuer;
    if (!pending || answer.get("state") !== pending.state || isFromAnother) {
        throw new Error("This sign-in was not started in this tab. Please sign in again.");
    }
    const code = answer.get("code");
    if (!code) {
        const why = answer.get("error_description") ?? answer.get("error");
        throw new Error(`The provider has refused: ${why}`);
    }
    const grant = { code, code_verifier: pending.verifier, redirect_uri: redirectUri() };
    return requestTokens(pending.server, { grant_type: "authorization_code", ...grant });
}

/** If this fails, the old token is used until the node refuses it. @param {Tokens} old */
async function renew(old) {
    const grant = { grant_type: "refresh_token", refresh_token: old.refresh ?? "" };
    const tokens = await requestTokens(/** @type {ResourceServer} */ (old.server), grant).then(
        (fresh) => ({ ...fresh, refresh: fresh.refresh ?? old.refresh, id: fresh.id ?? old.id }),
        (error) => ({
            ...old,
            refresh: error instanceof Refusal ? undefined : old.refresh,
            renewAt: Date.now() + RETRY_MS,
        }),
    );
    if (storedTokens()?.access === old.access) {
        keepTokens(tokens);
    }
}

// All requests share one renewal, because a refresh token may be good for one use.
/** @type {Promise<void> | null} */
let renewal = null;

/** The access token, which is renewed first if it is about to expire. */
export async function accessToken() {
    const tokens = storedTokens();
    if (tokens?.refresh && tokens.renewAt && tokens.renewAt <= Date.now()) {
        renewal ??= renew(tokens).finally(() => (renewal = null));
        await renewal;
    }
    return storedTokens()?.access ?? "";
}

/** Where the provider ends its own session (OpenID Connect RP-Initiated Logout), if it can. */
export function signOutAddress() {
    const { server, id } = storedTokens() ?? {};
    const endpoint = server?.endpoints.end_session_endpoint;
    const parameters = {
        client_id: server?.client_id,
        id_token_hint: id,
        post_logout_redirect_uri: consoleUrl(),
    };
    return endpoint && /^https?:\/\//i.test(endpoint) ? addressOf(endpoint, parameters) : null;
}
