package native_test

import (
	"encoding/binary"
	"errors"
	"reflect"
	"testing"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/codectest"
	"github.com/qiao-tx/qiao/protocol/native"
)

// checkDecode decodes arbitrary bytes. The result must be either a *native.Error, or a message that stays the same when
// it is encoded and decoded again.
func checkDecode(tb testing.TB, body []byte) {
	m, err := native.Decode(body)
	if err != nil {
		var e *native.Error
		if !errors.As(err, &e) {
			tb.Fatalf("%x: %T is no *native.Error", body, err)
		}
		return
	}
	again, err := native.Append(nil, m)
	if err != nil {
		tb.Fatalf("%x decodes to %+v, which is not encoded: %v", body, m, err)
	}
	back, err := native.Decode(again)
	if err != nil || !reflect.DeepEqual(m, back) {
		tb.Fatalf("%x decodes to %+v, then to %+v, %v", body, m, back, err)
	}
}

// sampleBodies returns at most n captured bodies of each message class.
func sampleBodies(tb testing.TB, n int) []codectest.Captured {
	return codectest.Few(loadCaptured(tb), n, func(c codectest.Captured) string { return c.Class })
}

// Decoding a damaged body must not panic, hang, or return a message that cannot be encoded again.
func TestDamagedBodies(t *testing.T) {
	for _, c := range sampleBodies(t, 5) {
		codectest.EachDamage(c.Body, func(damaged []byte) { checkDecode(t, damaged) })
	}
}

func TestDamagedBodiesCostLittleMemory(t *testing.T) {
	for _, c := range sampleBodies(t, 5) {
		codectest.CostsLittleMemory(t, c.Body, func(damaged []byte) { _, _ = native.Decode(damaged) })
	}
}

// This test wraps arbitrary bytes in a merged message with a correct length, so that they pass the length check. If the
// message decodes, it must stay the same when it is encoded and decoded again.
func FuzzMerged(f *testing.F) {
	merged := map[string]bool{"MergedWarpMessage": true, "MergeResultMessage": true, "BatchResultMessage": true}
	for _, c := range sampleBodies(f, 4) {
		if merged[c.Class] {
			f.Add(c.Body[1], int16(binary.BigEndian.Uint16(c.Body[6:])), c.Body[8:])
		}
	}
	f.Fuzz(func(t *testing.T, kind uint8, count int16, inner []byte) {
		// The order is chosen so that a seed's type code, modulo the length of the list, is the index of that same type
		// code.
		kinds := []protocol.TypeCode{protocol.TypeMergedResult, protocol.TypeBatchResult, protocol.TypeMerged}
		body := binary.BigEndian.AppendUint16(nil, uint16(kinds[int(kind)%len(kinds)]))
		body = binary.BigEndian.AppendUint32(body, uint32(2+len(inner)))
		body = binary.BigEndian.AppendUint16(body, uint16(count))
		checkDecode(t, append(body, inner...))
	})
}

func FuzzNative(f *testing.F) {
	for _, c := range sampleBodies(f, 1) {
		f.Add(c.Body)
	}
	f.Fuzz(func(t *testing.T, body []byte) { checkDecode(t, body) })
}
