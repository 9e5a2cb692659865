package ext

import (
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func FuzzCallNames(f *testing.F) {
	for _, name := range []string{"POST stock/take", "", "a b+c%", "桥", "\xff", strings.Repeat("桥", 100)} {
		f.Add(name, "2.zz.")
	}
	f.Fuzz(func(t *testing.T, name, path string) {
		names := NameCalls(slices.Repeat([]string{name}, 500))
		require.Less(t, len(names), maxCallNamesBytes)
		if utf8.ValidString(name) && len(name) <= maxCallNameBytes {
			require.Equal(t, name, names.Of("2.zz."))
		}
		require.Empty(t, names.Of("zzz."))
		require.True(t, utf8.ValidString(CallNames(name).Of(path)))
	})
}

func FuzzRevocation(f *testing.F) {
	for _, key := range []string{"zz:1.", "0:1.0a.", "", ":", "1:x", "-1:1."} {
		f.Add(key, "42 ?3. zz:2")
	}
	f.Fuzz(func(t *testing.T, key, delivery string) {
		r, ok := ParseRevocation(Claim{delivery, key})
		if ok {
			again, ok := ParseRevocation(r.Claim())
			require.True(t, ok)
			require.Equal(t, r.Claim().RequestKey, again.Claim().RequestKey)
		}
	})
}
