//go:build linux

package javaclient

import (
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestJavaAndHTTPBranchesMix(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	var ops sync.Map
	participant := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		ops.Store(r.Header.Get("Qiao-Xid"), r.Header.Get("Qiao-Op"))
	}))
	defer participant.Close()
	secret := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(secret, []byte(rand.Text()+rand.Text()), 0o600))
	tc := testenv.Qiao(t, "--http-allow", participant.URL, "--http-secret-file", secret)
	java := Start(t, tc.Address(), "java-peer")
	java.Must(javapeer.Command{"op": "annotated"})
	post := func(path, body string) string {
		r, _ := http.NewRequest(http.MethodPost, "http://"+tc.Address()+"/api/v2/transactions"+path, strings.NewReader(body))
		r.Header = http.Header{"Qiao-Application": {"web"}, "Idempotency-Key": {"1"}, "Content-Type": {"application/json"}}
		response, err := http.DefaultClient.Do(r)
		require.NoError(t, err)
		defer response.Body.Close()
		var answer struct{ XID, Message string }
		require.NoError(t, json.NewDecoder(response.Body).Decode(&answer))
		require.Empty(t, answer.Message)
		return answer.XID
	}
	byHTTP := post("", `{"name":"web","timeoutMillis":3600000}`)
	byJava := begin(java)
	for _, x := range []string{byHTTP, byJava} {
		post("/"+x+"/branches", `{"action":"a","confirm":"`+participant.URL+`","cancel":"`+participant.URL+`"}`)
		require.NoError(t, reserveAndBookInJava(java, x))
	}
	post("/"+byHTTP+"/commit", "")
	require.Equal(t, "Rollbacked", java.Must(javapeer.Command{"op": "rollback", "xid": byJava}).Status)
	require.Subset(t, java.Must(javapeer.Command{"op": "events"}).Events, []string{"take 1099511627776 coat", "give back 1099511627776 coat"})
	for x, want := range map[string]string{byHTTP: "confirm", byJava: "cancel"} {
		op, _ := ops.Load(x)
		require.Equal(t, want, op)
	}
}
