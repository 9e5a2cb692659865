package native

import (
	"encoding/binary"

	"github.com/qiao-tx/qiao/protocol"
)

// minBundledMessageBytes is the minimum size in bytes of a message inside a merged message: the size of its type code. It lets the
// decoder reject an impossible count before allocating memory.
const minBundledMessageBytes = 2

// idRule specifies whether a merged message ends with the request ids of its parts.
type idRule uint8

const (
	idsNone idRule = iota
	idsOptional
	idsRequired
)

// merged encodes or decodes a merged message, which bundles several messages in one body. The layout is: the length in
// bytes of the rest, the number of messages, each message with its type code, and then the request ids if rule allows
// them.
func (c *coder) merged(messages *[]protocol.Message, ids *[]int32, rule idRule) {
	if c.inMerged {
		c.fail(ErrNested, "at most one level is allowed")
		return
	}
	if c.encoding {
		c.inMerged = true
		c.appendMerged(*messages, ids, rule)
	} else {
		c.readMerged(messages, ids, rule)
	}
}

func (c *coder) appendMerged(messages []protocol.Message, ids *[]int32, rule idRule) {
	if len(messages) > MaxMerged {
		c.fail(ErrTooLong, "%d messages, at most %d fit", len(messages), MaxMerged)
		return
	}
	if rule != idsNone {
		omitted := rule == idsOptional && len(*ids) == 0
		if len(*ids) != len(messages) && !omitted {
			c.fail(ErrInvalid, "%d ids for %d messages", len(*ids), len(messages))
			return
		}
	}

	start := len(c.b)
	c.b = append(c.b, 0, 0, 0, 0) // the length, which is filled in at the end
	c.b = binary.BigEndian.AppendUint16(c.b, uint16(len(messages)))
	for _, m := range messages {
		if m == nil {
			c.fail(ErrInvalid, "a nil message")
		}
		if c.err != nil {
			return
		}
		c.appendWithTypeCode(m)
	}
	if rule != idsNone {
		for _, id := range *ids {
			c.int32(&id)
		}
	}
	binary.BigEndian.PutUint32(c.b[start:], uint32(len(c.b)-start-4))
}

func (c *coder) readMerged(messages *[]protocol.Message, ids *[]int32, rule idRule) {
	var length int32
	var count int16
	c.int32(&length)
	if c.err != nil {
		return
	}
	if length < 0 {
		c.fail(ErrTruncated, "%d bytes of merged messages announced", length)
		return
	}
	if int(length) > c.remaining() {
		c.failTruncated(int(length))
		return
	}

	c.inMerged = true
	c.b = c.b[:c.pos+int(length)] // the bundled messages must not reach beyond the declared length
	c.int16(&count)
	if c.err != nil {
		return
	}
	if count < 0 || int(count)*minBundledMessageBytes > c.remaining() {
		c.fail(ErrTooLong, "%d messages announced in %d bytes", count, c.remaining())
		return
	}
	list := make([]protocol.Message, 0, count)
	for range count {
		m := c.readWithTypeCode()
		if c.err != nil {
			return
		}
		list = append(list, m)
	}
	*messages = list

	if rule == idsNone {
		return
	}
	if rule == idsOptional && (count == 0 || c.remaining() == 0) {
		return
	}
	requestIDs := make([]int32, count)
	for i := range requestIDs {
		c.int32(&requestIDs[i])
	}
	*ids = requestIDs
}
