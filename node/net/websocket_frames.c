// SPDX-License-Identifier: Apache-2.0
// WebSocket frames (websocket_frames.h).
#include "node/net/websocket_frames.h"
#include "node/base/reader.h"
#include "node/base/utf8.h"
#include "node/net/websocket_deflate.h"

enum { FINAL = 0x80, RESERVED = 0x70, OPCODE = 0x0f, CONTROL = 0x08, MASKED = 0x80, LENGTH = 0x7f };
enum { LENGTH_16 = 126, LENGTH_64 = 127, MASK_BYTES = 4, COMPRESSED = 0x40 };
enum {
    TURN_WORK = 256 << 10,     // In decompressed bytes.
    COMPRESSED_BYTE_WORK = 4,  // Blocks take time even if they are empty.
    PIECE_BYTES = TURN_WORK / WEBSOCKET_EXPANSION_MAX,
};

static size_t header_size(const struct websocket_reader *r)
{
    if (r->header_len < 2 || !(r->header[1] & MASKED)) {
        return 2;
    }
    const uint8_t length = r->header[1] & LENGTH;
    return 2 + (length == LENGTH_64 ? 8 : length == LENGTH_16 ? 2 : 0) + MASK_BYTES;
}

// These return 0, or the status that the connection fails with.
static enum websocket_status begin_frame(struct websocket_reader *r)
{
    const uint8_t opcode = r->header[0] & OPCODE, length = r->header[1] & LENGTH;
    const bool is_first = opcode == WEBSOCKET_TEXT || opcode == WEBSOCKET_BINARY;
    const uint8_t reserved = is_first && r->has_deflate ? RESERVED & ~COMPRESSED : RESERVED;
    if ((r->header[0] & reserved) || !(r->header[1] & MASKED)) {
        return WEBSOCKET_PROTOCOL_ERROR;
    }
    struct reader more = reader_of(span_of(r->header + 2, 8));
    r->left = length == LENGTH_64 ? reader_u64be(&more) : length == LENGTH_16 ? reader_u16be(&more) : length;
    r->is_in_payload = true;
    r->mask_at = r->control_len = 0;
    if (opcode & CONTROL) {
        const bool is_valid =
            opcode <= WEBSOCKET_PONG && (r->header[0] & FINAL) && length <= WEBSOCKET_CONTROL_BYTES_MAX;
        return is_valid ? 0 : WEBSOCKET_PROTOCOL_ERROR;
    }
    if (opcode > WEBSOCKET_BINARY || (opcode == WEBSOCKET_CONTINUATION) != (r->message_opcode != 0) ||
        r->left > INT64_MAX) {
        return WEBSOCKET_PROTOCOL_ERROR;
    }
    if (opcode != WEBSOCKET_CONTINUATION) {
        r->message_opcode = opcode;
        r->message_bytes = 0;
        r->is_compressed = r->header[0] & COMPRESSED;
    }
    if (r->is_compressed && !r->inflater) {
        r->inflater = websocket_inflater_create();
    }
    if (!r->is_compressed && r->left > r->message_bytes_max - r->message_bytes) {
        return WEBSOCKET_TOO_BIG;
    }
    return opcode == WEBSOCKET_TEXT && r->refuses_text ? WEBSOCKET_UNSUPPORTED_DATA : 0;
}

// The ranges are those of RFC 3629, section 4. A character may span frames and reads.
static bool continues_text(struct websocket_reader *r, uint8_t byte)
{
    if (r->text_needs > 0) {
        const bool is_valid = byte >= r->text_low && byte <= r->text_high;
        r->text_needs--;
        r->text_low = 0x80;
        r->text_high = 0xbf;
        return is_valid;
    }
    if (byte < 0x80) {
        return true;
    }
    r->text_needs = byte < 0xe0 ? 1 : byte < 0xf0 ? 2 : 3;
    r->text_low = byte == 0xe0 ? 0xa0 : byte == 0xf0 ? 0x90 : 0x80;
    r->text_high = byte == 0xed ? 0x9f : byte == 0xf4 ? 0x8f : 0xbf;
    return byte >= 0xc2 && byte <= 0xf4;
}

// Checks what has been appended to `payload` behind `before`, and removes it if it breaks a rule.
static enum websocket_status check_payload(struct websocket_reader *r, bool is_valid, struct buf *payload,
                                           size_t before)
{
    r->message_bytes += payload->len - before;
    enum websocket_status status = !is_valid                                 ? WEBSOCKET_PROTOCOL_ERROR
                                   : r->message_bytes > r->message_bytes_max ? WEBSOCKET_TOO_BIG
                                                                             : 0;
    for (size_t i = before; status == 0 && r->message_opcode == WEBSOCKET_TEXT && i < payload->len; i++) {
        status = continues_text(r, payload->ptr[i]) ? 0 : WEBSOCKET_INVALID_TEXT;
    }
    payload->len = status == 0 ? payload->len : before;
    return status;
}

static void unmask(struct websocket_reader *r, struct span *input, uint8_t *to, size_t n)
{
    uint8_t mask[MASK_BYTES];
    for (size_t i = 0; i < MASK_BYTES; i++) {
        mask[i] = r->header[r->header_len - MASK_BYTES + (r->mask_at + i) % MASK_BYTES];
    }
    const uint8_t *from = input->ptr;
    for (size_t i = 0; i < n; i++) {
        to[i] = from[i] ^ mask[i % MASK_BYTES];
    }
    r->mask_at = (uint8_t)((r->mask_at + n) % MASK_BYTES);
    r->left -= n;
    *input = span_of(from + n, input->len - n);
}

// Compressed input is taken in pieces that cannot expand beyond the work of a turn.
static enum websocket_status read_payload(struct websocket_reader *r, struct span *input, struct buf *payload,
                                          size_t *work)
{
    const size_t n = r->left < input->len ? r->left : input->len, before = payload->len;
    if (r->header[0] & CONTROL) {
        unmask(r, input, r->control + r->control_len, n);
        r->control_len = (uint8_t)(r->control_len + n);
        return 0;
    }
    if (!r->is_compressed) {
        unmask(r, input, buf_extend(payload, n), n);
        return check_payload(r, true, payload, before);
    }
    uint8_t piece[PIECE_BYTES];
    const size_t len = n < sizeof(piece) ? n : sizeof(piece);
    unmask(r, input, piece, len);
    const bool is_valid = websocket_inflate(r->inflater, span_of(piece, len), payload);
    *work += payload->len - before + len * COMPRESSED_BYTE_WORK;
    return check_payload(r, is_valid, payload, before);
}

static enum websocket_status answer_to_close(const struct websocket_reader *r)
{
    if (r->control_len == 0) {
        return WEBSOCKET_NORMAL;
    }
    const unsigned code = r->control_len < 2 ? 0 : (unsigned)r->control[0] << 8 | r->control[1];
    const bool is_known =
        (code >= 1000 && code <= 1014 && (code < 1004 || code > 1006)) || (code >= 3000 && code < 5000);
    if (!is_known) {
        return WEBSOCKET_PROTOCOL_ERROR;
    }
    // A browser tells its page our status and not its own, so the client's is repeated.
    return utf8_is_valid(span_of(r->control + 2, r->control_len - 2u)) ? (enum websocket_status)code
                                                                       : WEBSOCKET_INVALID_TEXT;
}

static enum websocket_status end_frame(struct websocket_reader *r, struct buf *payload)
{
    r->is_in_payload = false;
    r->header_len = 0;
    if ((r->header[0] & OPCODE) == WEBSOCKET_CLOSE) {
        return answer_to_close(r);
    }
    if ((r->header[0] & (CONTROL | FINAL)) != FINAL) {
        return 0;
    }
    const size_t before = payload->len;
    const bool is_valid = !r->is_compressed || websocket_inflate_end(r->inflater, payload);
    const enum websocket_status status = check_payload(r, is_valid, payload, before);
    r->message_opcode = 0;
    return status == 0 && r->text_needs > 0 ? WEBSOCKET_INVALID_TEXT : status;
}

enum websocket_read websocket_read(struct websocket_reader *r, struct span *input, struct buf *payload,
                                   size_t *work)
{
    while (input->len > 0 && r->status == 0) {
        if (*work >= TURN_WORK) {
            return WEBSOCKET_READ_LATER;
        }
        if (r->is_in_payload) {
            r->status = read_payload(r, input, payload, work);
        } else {
            r->header[r->header_len++] = input->ptr[0];
            *input = span_of(input->ptr + 1, input->len - 1);
            r->status = r->header_len == header_size(r) ? begin_frame(r) : 0;
        }
        if (r->status == 0 && r->is_in_payload && r->left == 0) {
            r->status = end_frame(r, payload);
            if ((r->header[0] & OPCODE) == WEBSOCKET_PING) {
                return WEBSOCKET_READ_PING;
            }
        }
    }
    return r->status == 0 ? WEBSOCKET_READ_MORE : WEBSOCKET_READ_CLOSE;
}

void websocket_reader_release(struct websocket_reader *r, bool is_final)
{
    if (is_final || r->message_opcode == 0 || !r->is_compressed) {
        websocket_inflater_destroy(r->inflater);
        r->inflater = NULL;
    }
}

void websocket_header_put(struct buf *to, enum websocket_opcode opcode, bool is_compressed, size_t len)
{
    buf_u8(to, (uint8_t)(FINAL | opcode | (is_compressed ? COMPRESSED : 0)));
    if (len < LENGTH_16) {
        buf_u8(to, (uint8_t)len);
    } else if (len <= UINT16_MAX) {
        buf_u8(to, LENGTH_16);
        buf_u16be(to, (uint16_t)len);
    } else {
        buf_u8(to, LENGTH_64);
        buf_u64be(to, len);
    }
}

void websocket_frame_put(struct buf *to, enum websocket_opcode opcode, struct span payload)
{
    websocket_header_put(to, opcode, false, payload.len);
    buf_span_bytes(to, payload);
}
