package codectest

import (
	"bytes"
	"errors"
	"runtime"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codec"
)

// Codec is a codec whose messages tell the package names of the peer.
type Codec struct {
	Decode func(body []byte) (protocol.Message, codec.Names, error)
	Append func(dst []byte, m protocol.Message, names codec.Names) ([]byte, error)
}

// Survives checks that messages are decoded as they were encoded: none of their fields is lost, cut, or swapped with
// another of its kind.
func (c Codec) Survives(t *testing.T, messages []protocol.Message) {
	t.Helper()
	// No Java client that the tests can run has this status.
	newest := &protocol.BranchReport{XID: "x", BranchID: 1, Status: protocol.BranchPhaseOnePrepareFailed}
	for _, m := range append([]protocol.Message{newest}, messages...) {
		for _, names := range []codec.Names{codec.Apache, codec.IO} {
			body, err := c.Append([]byte("before"), m, names)
			require.NoError(t, err, "%T", m)
			require.Equal(t, "before", string(body[:6]))
			got, gotNames, err := c.Decode(body[6:])
			require.NoError(t, err, "%T %x", m, body)
			require.Equal(t, m, got)
			require.Equal(t, names, gotNames)
		}
	}
}

// Refused is a message that a codec does not encode.
type Refused = struct {
	Name    string
	Message protocol.Message
	Want    error
}

// Refuses checks that the codec says why it does not encode messages, and writes nothing of them.
func (c Codec) Refuses(t *testing.T, messages []Refused) {
	t.Helper()
	for _, r := range messages {
		t.Run(r.Name, func(t *testing.T) {
			dst, err := c.Append([]byte("before"), r.Message, codec.Apache)
			require.ErrorIs(t, err, r.Want)
			assert.Equal(t, "before", string(dst))
			var e *codec.Error
			require.ErrorAs(t, err, &e)
			assert.Equal(t, "encode", e.Op)
			assert.Equal(t, r.Message.TypeCode(), e.Type)
		})
	}
}

// Check decodes foreign bytes. The outcome must be a typed error, or a message
// whose encoded form is the same after another turn.
func (c Codec) Check(tb testing.TB, body []byte) {
	m, names, err := c.Decode(body)
	if err != nil {
		var e *codec.Error
		if !errors.As(err, &e) {
			tb.Fatalf("%x: %T is no *codec.Error", body, err)
		}
		return
	}
	once, err := c.Append(nil, m, names)
	if err != nil {
		tb.Fatalf("%x decodes to %+v, which is not encoded: %v", body, m, err)
	}
	back, names, err := c.Decode(once)
	if err != nil {
		tb.Fatalf("%x decodes to %+v, which is not decoded again: %v", body, m, err)
	}
	twice, err := c.Append(nil, back, names)
	if err != nil || !bytes.Equal(once, twice) {
		tb.Fatalf("%x decodes to %+v, then to %+v, %v", body, m, back, err)
	}
}

// CostsLittleMemory checks that no length or count in a damaged body has the decoder reserve memory that the bytes do
// not warrant.
func CostsLittleMemory(t *testing.T, body []byte, decode func(damaged []byte)) {
	t.Helper()
	const perByte, flat = 32, 2048 // bytes of memory that one decoding may use
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	runs := EachDamage(body, decode)
	runtime.ReadMemStats(&after)
	limit := runs * (flat + perByte*len(body))
	require.LessOrEqual(t, after.TotalAlloc-before.TotalAlloc, uint64(limit), "%x", body)
}
