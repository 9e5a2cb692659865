package callback

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/internal/allowlist"
)

func TestCallsAreBounded(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := io.ReadAll(r.Body)
		switch r.URL.Path {
		case "/tcc/hangs":
			<-r.Context().Done()
		case "/tcc/endless":
			for err == nil {
				_, err = w.Write(make([]byte, 4096))
			}
		default:
			t.Error("called", r.URL)
		}
	}))
	defer server.Close()
	allow, err := allowlist.Parse(server.URL + "/tcc")
	require.NoError(t, err)
	c := New(allow, []string{"secret"}, nil)
	defer c.Close()
	cancel := func(path string, timeout time.Duration) protocol.BranchStatus {
		status := make(chan protocol.BranchStatus)
		// The application data is written out, because it is a stored format that later releases must still read.
		stored := protocol.BranchOrder{ResourceID: server.URL + "#a", ApplicationData: `{"cancel":"` + server.URL + path + `","body":{}}`}
		c.Send(&protocol.BranchRollback{BranchOrder: stored}, timeout, func(m protocol.Message, _ error) {
			status <- m.(*protocol.BranchRollbackResult).Status
		})
		return <-status
	}
	require.Equal(t, protocol.BranchUnknown, cancel("/tcc/hangs", 20*time.Millisecond))
	require.Equal(t, protocol.BranchPhaseTwoRollbacked, cancel("/tcc/endless", time.Hour))
	require.Equal(t, protocol.BranchPhaseTwoRollbackFailedRetryable, cancel("/taken-off-the-list", time.Hour))
	require.Equal(t, []uint64{3, 2}, []uint64{c.Calls.Load(), c.Failures.Load()})
}
