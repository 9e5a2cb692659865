package allowlist

import (
	"math/rand/v2"
	"net/url"
	"path"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheck(t *testing.T) {
	list, err := Parse("http://stock.test/tcc, https://pay.test:8443\nhttp://[::1]:9/a/")
	require.NoError(t, err)
	for target := range strings.FieldsSeq(`http://stock.test/tcc http://STOCK.test:80/tcc/ http://stock.test/tcc/a.php?b=%20c
		https://pay.test:8443 https://pay.test:8443/v1/hold:cancel http://[::1]:9/a/b`) {
		require.NoError(t, list.Check(target), target)
	}
	for _, target := range append(strings.Fields(`http://stock.test/ http://stock.test/tccx http://stock.test/TCC/a
		https://stock.test/tcc http://stock.test:81/tcc https://pay.test https://pay.test:84430 http://stock.test.other.test/tcc
		http://stock.test@other.test/tcc http://me:secret@stock.test/tcc http://@stock.test/tcc http://stock.test\@other.test/tcc
		http://stock.test/tcc/../x http://stock.test/tcc/.. http://stock.test/tcc/%2e%2e/x http://stock.test/tcc/%252e%252e/x
		http://stock.test/tcc%2fa http://stock.test/tcc/a;/b http://stock.test/tcc/a\..\..\x http://stock.test/tcc//a
		http://stock.test/x?/tcc&secret http://stock.test/tcc#a http://stock.test/tcc?a#b http://ſtock.test/tcc
		http://stock.test/tcc/．．/x //stock.test/tcc http:stock.test/tcc http:///tcc grpc://stock.test/tcc http://[::1%25lo]:9/a/`),
		"", " http://stock.test/tcc", "http://stock.test/tcc?a b", "http://stock.test/tcc\r\nA: b",
		"http://stock.test/tcc/"+strings.Repeat("a", maxURLLength)) {
		err := list.Check(target)
		require.Error(t, err, target)
		require.NotContains(t, err.Error(), "secret")
	}
	for _, entry := range []string{"*", "stock:80", "http://*.test/", "http://a.test/?b", "http://a.test/b/../"} {
		_, err := Parse(entry)
		require.Error(t, err, entry)
	}
}

func TestWhatIsAllowedStaysBelowThePrefix(t *testing.T) {
	list, _ := Parse("http://a.test/b/")
	pieces := strings.Fields(`/b /b/ / . .. %2e %2f \ ; @ : ? # a.test c 80 [ ]`)
	random := rand.New(rand.NewPCG(1, 2))
	allowed := 0
	for range 50_000 {
		target := "http://a.test"
		for range random.IntN(7) {
			target += pieces[random.IntN(len(pieces))]
		}
		if list.Check(target) == nil {
			allowed++
			u, err := url.Parse(target)
			require.NoError(t, err)
			require.True(t, strings.HasPrefix(u.Hostname()+path.Clean(u.Path)+"/", "a.test/b/"), target)
		}
	}
	require.Greater(t, allowed, 100)
}
