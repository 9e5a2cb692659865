package http_test

import (
	nethttp "net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/internal/inflight"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// failing is a handler that calls the function, and then replies with status 500.
type failing func()

func (f failing) RoundTrip(*nethttp.Request) (*nethttp.Response, error) {
	f()
	return &nethttp.Response{StatusCode: nethttp.StatusInternalServerError}, nil
}

func TestWhichRequestsACommitAwaits(t *testing.T) {
	const x = "awaited:8091:1"
	for _, c := range []struct {
		method, content string
		awaited         bool
	}{
		{"POST", "application/json", true}, {"DELETE", "", true},
		{"GET", "", false}, {"POST", "application/connect+proto", false}, {"POST", "application/grpc", false},
	} {
		work := inflight.Open(x)
		defer work.Close()
		r, err := nethttp.NewRequestWithContext(xid.NewContext(t.Context(), x), c.method, "http://localhost/credit", nil)
		require.NoError(t, err)
		r.Header.Set("Content-Type", c.content)
		_, err = (&qiaohttp.Transport{Base: failing(work.Watch)}).RoundTrip(r)
		require.NoError(t, err)
		failure, err := work.Seal(t.Context(), time.Now())
		require.NoError(t, err)
		require.Equal(t, c.awaited, failure != nil, c)
	}
}
