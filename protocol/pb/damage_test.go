package pb_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/codec"
	"github.com/qiao-tx/qiao/protocol/codectest"
	"github.com/qiao-tx/qiao/protocol/pb"
)

var whole = codectest.Codec{Decode: pb.Decode, Append: pb.Append}

// oneBodyPerClass returns one captured body for each message class.
func oneBodyPerClass(tb testing.TB) []codectest.Captured {
	return codectest.Few(loadCaptured(tb), 1, func(c codectest.Captured) string { return c.Class })
}

// Decoding a damaged body must not panic, hang, or return a message that cannot be encoded again.
func TestDamagedBodies(t *testing.T) {
	for _, c := range oneBodyPerClass(t) {
		codectest.EachDamage(c.Body, func(damaged []byte) { whole.Check(t, damaged) })
	}
}

func TestDamagedBodiesCostLittleMemory(t *testing.T) {
	for _, c := range oneBodyPerClass(t) {
		codectest.CostsLittleMemory(t, c.Body, func(damaged []byte) { _, _, _ = pb.Decode(damaged) })
	}
}

func FuzzPB(f *testing.F) {
	for _, c := range oneBodyPerClass(f) {
		f.Add(c.Body)
	}
	for _, m := range filledMessages() {
		body, err := pb.Append(nil, m, codec.IO)
		require.NoError(f, err)
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body []byte) { whole.Check(t, body) })
}
