package callsign

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestSignature(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	body := []byte("{}")
	r := httptest.NewRequest(http.MethodPost, "/tcc?a=b", nil)
	r.Header = http.Header{"Qiao-Xid": {"a:1:2"}, "Qiao-Branch": {"3"}, "Qiao-Op": {"confirm"}, "Qiao-Action": {"debit"}}
	Sign(r, body, now, "other", "secret")
	const byOpenSSL = "v1=2a7f17b090d80c0b2b33a45edd5e6729a2c370a80716a81c2a1a26bd03950b76"
	require.Equal(t, byOpenSSL, strings.Fields(r.Header.Get(headerSignature))[1])
	require.NoError(t, Verify(r, body, now, "secret"))

	require.Error(t, Verify(r, body, now, "third"))
	require.Error(t, Verify(r, []byte("[]"), now, "secret"))
	require.Error(t, Verify(r, body, now.Add(6*time.Minute), "secret"))
	require.Error(t, Verify(r, body, now.Add(-6*time.Minute), "secret"))
	for name := range r.Header {
		changed := r.Clone(t.Context())
		changed.Header.Set(name, "1700000001")
		require.Error(t, Verify(changed, body, now, "secret"), name)
	}
}
