package ext

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestTheTextsOfReceipts(t *testing.T) {
	call := Call{XID: "h:1:42", Path: "2.1.", Checked: true, BranchType: "TCC"}
	assert.Equal(t, "h:1:42;path=2.1.;checked=1;type=TCC", call.String())
	assert.Equal(t, call, ParseCall(call.String()+";later=1"))
	for _, path := range []string{"2", "2 1.", "2~.", strings.Repeat("1.", MaxPath)} {
		assert.Empty(t, ParseCall("h:1:42;path="+path).Path)
	}

	mark, ok := ParseMark("k1~q~zz~2.1.")
	assert.True(t, ok)
	assert.Equal(t, Mark{1295, "2.1."}, mark)
	assert.Equal(t, "~q~zz~2.1.", mark.String())
	for _, key := range []string{"", "order~12~", "k~q~zz", "k~q~~", "k~q~zz~x"} {
		_, ok := ParseMark(key)
		assert.False(t, ok, key)
	}

	receipt := Receipt{42, []Work{{1295, 2}}, Digest{2, 47}, []string{"3."}}
	assert.Equal(t, "42 ?3. zz:2 +2:1b", receipt.String())
	assert.Equal(t, &receipt, ParseCommit(Commit{Receipt: &receipt}.Head()).Receipt)
	for _, text := range []string{"", "x", "42 ?", "42 zz", "42 zz:-1", "42 +", "42 zz:1, 42 zy:1"} {
		_, ok := ParseReceipt(text)
		assert.False(t, ok, text)
	}
}

func TestALongReceiptIsFolded(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var r Receipt
	var want Digest
	for range 10_000 {
		id := random.Uint64()
		r.Scopes = append(r.Scopes, Work{id, 1})
		want.Add(id)
	}
	require.Less(t, len(r.String()), 1100)
	got, ok := ParseReceipt(r.String())
	require.True(t, ok)
	for _, w := range got.Scopes {
		got.Folded.Add(w.Scope)
	}
	assert.Equal(t, want, got.Folded)
}

func TestAParsedReceiptCanBePassedOn(t *testing.T) {
	random := rand.New(rand.NewPCG(3, 4))
	pieces := []string{" ", " ?", " +", "1.", "z:9", ":", "\n", "\xff", "-"}
	for range 20_000 {
		text := "7"
		for range random.IntN(7) {
			text += pieces[random.IntN(len(pieces))]
		}
		if r, ok := ParseReceipt(text); ok {
			again, _ := ParseReceipt(r.String())
			require.Equal(t, r, again, "%q", text)
		}
	}
}
