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

// Codec holds the functions of a codec under test. It suits the codecs whose messages include the peer's Java package
// name, that is, Protobuf and Hessian.
type Codec struct {
	Decode func(body []byte) (protocol.Message, codec.Names, error)
	Append func(dst []byte, m protocol.Message, names codec.Names) ([]byte, error)
}

// Survives checks that each message is unchanged after encoding and decoding, with both Java package names. This
// detects fields that are lost, truncated, or swapped with another field of the same type.
func (c Codec) Survives(t *testing.T, messages []protocol.Message) {
	t.Helper()
	// Add a status that is too new for any Java client that the tests can run.
	newest := &protocol.BranchReport{XID: "x", BranchID: 1, Status: protocol.BranchPhaseOnePrepareFailed}
	for _, m := range append([]protocol.Message{newest}, messages...) {
		for _, names := range []codec.Names{codec.Apache, codec.IO} {
			body, err := c.Append([]byte("before"), m, names)
			require.NoError(t, err, "%T", m)
			require.Equal(t, "before", string(body[:len("before")]))
			got, gotNames, err := c.Decode(body[len("before"):])
			require.NoError(t, err, "%T %x", m, body)
			require.Equal(t, m, got)
			require.Equal(t, names, gotNames)
		}
	}
}

// Refused is a test case with a message that the codec must refuse to encode, and the expected error.
type Refused = struct {
	Name    string
	Message protocol.Message
	Want    error
}

// Refuses checks that encoding each message fails with the expected error, and leaves the destination buffer unchanged.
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

// Check verifies that the codec handles arbitrary input safely. Decoding body must either fail with a *codec.Error, or
// return a message whose encoding stays the same after another round of decoding and encoding.
func (c Codec) Check(tb testing.TB, body []byte) {
	m, names, err := c.Decode(body)
	if err != nil {
		var e *codec.Error
		if !errors.As(err, &e) {
			tb.Fatalf("%x: %T is no *codec.Error", body, err)
		}
		return
	}
	firstEncoding, err := c.Append(nil, m, names)
	if err != nil {
		tb.Fatalf("%x decodes to %+v, which is not encoded: %v", body, m, err)
	}
	decodedAgain, names, err := c.Decode(firstEncoding)
	if err != nil {
		tb.Fatalf("%x decodes to %+v, which is not decoded again: %v", body, m, err)
	}
	secondEncoding, err := c.Append(nil, decodedAgain, names)
	if err != nil || !bytes.Equal(firstEncoding, secondEncoding) {
		tb.Fatalf("%x decodes to %+v, then to %+v, %v", body, m, decodedAgain, err)
	}
}

// CostsLittleMemory decodes damaged variants of body, and checks that the allocated memory is proportional to the size
// of the input. It catches a decoder that trusts a corrupt length or count when it allocates.
func CostsLittleMemory(t *testing.T, body []byte, decode func(damaged []byte)) {
	t.Helper()
	// The memory budget of one decoding, in bytes, is a fixed part plus a part for each byte of input.
	const perByte, fixed = 32, 2048
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	runs := EachDamage(body, decode)
	runtime.ReadMemStats(&after)
	limit := runs * (fixed + perByte*len(body))
	require.LessOrEqual(t, after.TotalAlloc-before.TotalAlloc, uint64(limit), "%x", body)
}
