package storage

import (
	"math/rand/v2"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestLabelsOfAnyText(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	pieces := []string{"a", " ", "&", "=", "%", "+", "\x00", "桥", "🌉", "&cause=x", labelsSeparator}
	text := func(most int) string {
		var b strings.Builder
		for range r.IntN(most) {
			b.WriteString(pieces[r.IntN(len(pieces))])
		}
		return b.String()
	}
	for range 500 {
		key, cause := text(20), text(600)
		g := Global{Name: text(4), Labels: Labels("").With(LabelKey, key).With(LabelCause, cause)}
		require.Equal(t, key, g.BusinessKey())
		require.LessOrEqual(t, len(g.Labels), maxLabelsBytes)
		require.Equal(t, g.Labels, ParseLabels(string(g.Labels)))
		kept := g.RollbackCause()
		require.True(t, strings.HasPrefix(cause, kept) && utf8.ValidString(kept))
		require.GreaterOrEqual(t, len(kept), min(len(cause), 400))
		require.True(t, strings.HasPrefix(key, g.Labels.Truncate(r.IntN(60)).Get(LabelKey)))
		for _, g := range []Global{g, {Name: g.Name}} {
			decoded, err := DecodeState(AppendState(nil, &State{Global: g}))
			require.NoError(t, err)
			require.Equal(t, g, decoded.Global)
		}
	}
}

func TestALabelIsSetOnce(t *testing.T) {
	l := Labels("qiao:later=1").With(LabelCause, "first").With(LabelCause, "second")
	require.Equal(t, Labels("qiao:later=1&cause=first"), l)
	require.Empty(t, ParseLabels(`{"key":"of another program"}`))
}

// Labels are stored in version 1 of the encoding. A release without support for labels reads them as a longer name.
func TestStoredLabels(t *testing.T) {
	const stored = "\x01\x00\x05h:1:7\x01\x0e\x00\x00\x00" + "\x15order \x1fqiao:key=47+11" + "\x00\x00\x00\x00\x00\x00"
	s, err := DecodeState([]byte(stored))
	require.NoError(t, err)
	require.Equal(t, "order", s.Global.Name)
	require.Equal(t, "47 11", s.Global.BusinessKey())
	require.Equal(t, stored, string(AppendState(nil, s)))
}

func TestReplacedLabelStaysWhole(t *testing.T) {
	full := Labels("").With(LabelKey, "order-4711").With(LabelCause, strings.Repeat("桥", 300))
	l := full.Replace(LabelFailing, "1").Replace(LabelFailing, "1700000000000")
	require.LessOrEqual(t, len(l), maxLabelsBytes)
	require.Equal(t, "1700000000000", l.Get(LabelFailing))
	require.Equal(t, "order-4711", l.Get(LabelKey))
	require.True(t, strings.HasPrefix(string(full), string(l.Without(LabelFailing))))
	require.Empty(t, Labels("").Replace(LabelFailing, "1").Without(LabelFailing))
}
