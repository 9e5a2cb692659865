package hessian_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol/codec"
	"github.com/qiao-tx/qiao/protocol/codectest"
	"github.com/qiao-tx/qiao/protocol/hessian"
)

var whole = codectest.Codec{Decode: hessian.Decode, Append: hessian.Append}

// oneBodyPerClass returns one Java body for each message class.
func oneBodyPerClass(tb testing.TB) []javaBody {
	return codectest.Few(loadJava(tb), 1, func(b javaBody) string { return b.Class })
}

// Decoding a damaged body must not panic, hang, or return a message that cannot be encoded again.
func TestDamagedBodies(t *testing.T) {
	for _, c := range oneBodyPerClass(t) {
		codectest.EachDamage(c.body, func(damaged []byte) { whole.Check(t, damaged) })
	}
}

func TestDamagedBodiesCostLittleMemory(t *testing.T) {
	for _, c := range oneBodyPerClass(t) {
		codectest.CostsLittleMemory(t, c.body, func(damaged []byte) { _, _, _ = hessian.Decode(damaged) })
	}
}

func FuzzHessian(f *testing.F) {
	for _, c := range oneBodyPerClass(f) {
		f.Add(c.body)
	}
	for _, m := range filledMessages() {
		body, err := hessian.Append(nil, m, codec.IO)
		require.NoError(f, err)
		f.Add(body)
	}
	f.Fuzz(func(t *testing.T, body []byte) { whole.Check(t, body) })
}
