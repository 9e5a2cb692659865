//go:build unix

package system

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm/tcc/barrier"
	"github.com/qiao-tx/qiao/server/operator"
)

// commandLine returns a function that runs qiao and returns its output. It ignores the exit code, because "qiao doctor"
// fails whenever it finds a problem.
func commandLine(t *testing.T, server string) func(args ...string) string {
	program := testenv.QiaoProgram(t)
	return func(args ...string) string {
		out, _ := exec.CommandContext(t.Context(), program, append(args, "--server", server)...).CombinedOutput()
		return string(out)
	}
}

func TestFailingParticipantIsNamed(t *testing.T) {
	t.Parallel()
	p := newParticipant(t)
	address := testenv.Qiao(t, p.flags(t)...).Address()
	host := strings.Split(p.url, "/")[2]
	a := at(t, address)
	qiao := commandLine(t, address)
	ops := &operator.Client{Server: address}
	p.answers("stock", 500)
	x := a.begin(200, "k", beginBody).XID
	a.with("Qiao-Application: checkout").enlist(200, x, "k", p.branch("stock", "{}"))
	a.decide(200, x, "rollback")

	assert.Contains(t, qiao("doctor"), "start or repair "+host)
	assert.Regexp(t, "service +"+host, qiao("tx", "show", x))
	overview, err := ops.Overview(t.Context())
	require.NoError(t, err)
	assert.Equal(t, host, overview.Away[0].Application)
	for _, service := range []string{host, "checkout"} { // checkout matches too, because it may have enlisted itself
		assert.Contains(t, qiao("tx", "list", "--stuck", "--service", service), x)
	}
	assert.NotContains(t, qiao("tx", "list", "--stuck", "--service", "shop"), x)

	p.handlers.Clear()
	a.outcome(x)
	require.Eventually(t, func() bool { return strings.Contains(qiao("tx", "history"), x) }, patience, poll)
	for _, service := range []string{host, "checkout"} {
		assert.Contains(t, qiao("tx", "history", "--service", service), x)
	}
}

func TestAProblemIsFoundByTheInitiatorThatEnlistedItsBranch(t *testing.T) {
	t.Parallel()
	p := newParticipant(t)
	address := testenv.Qiao(t, p.flags(t)...).Address()
	host := strings.Split(p.url, "/")[2]
	a := at(t, address)
	qiao := commandLine(t, address)
	ops := &operator.Client{Server: address}
	p.answers("stock", 500)
	x := a.begin(200, "k", beginBody).XID
	a.enlist(200, x, "k", p.branch("stock", "{}"))
	a.decide(200, x, "commit")
	other := a.begin(200, "m", beginBody).XID
	a.with("Qiao-Application: checkout").enlist(200, other, "k", p.branch("stock", "{}"))
	a.decide(200, other, "commit")

	listed := qiao("tx", "list", "--stuck", "--service", "shop", "--json")
	assert.Contains(t, listed, x)
	assert.NotContains(t, listed, other)
	assert.Regexp(t, `"service": ?"`+host+`",\s*"enlistedBy": ?"shop"`, listed)
	problems, err := ops.Problems(t.Context(), operator.Filter{})
	require.NoError(t, err)
	require.Len(t, problems.Groups, 1, "one participant fails, whoever has enlisted it")
}

func TestHeadersSurviveARestartAndAreNeverShown(t *testing.T) {
	t.Parallel()
	p := newParticipant(t)
	server := testenv.Qiao(t, p.flags(t, "--log-level", "debug")...)
	address := server.Address()
	a := at(t, address)
	qiao := commandLine(t, address)
	branch := func(headers string) string { return p.branch("stock", `{"n":7},"headers":`+headers) }
	const headers = `{"x-tenant":"hush1","Authorization":"Bearer hush2/hush3"}`
	x := a.begin(200, "k", beginBody).XID
	require.Equal(t, a.enlist(200, x, "k", branch(headers)), a.enlist(200, x, "k", branch(headers)))
	a.enlist(200, x, "m", `{"action":"stock","compensate":"`+p.url+`cancel","headers":{"X-Tenant":"hush4"}}`)
	shown := a.enlist(422, x, "k", branch(`{"x-tenant":"hush5"}`)).Message
	for _, wrong := range []string{`{"Host":"hush"}`, `{"a":"hush\n"}`, `{"a":["hush"]}`, `"a: hush"`, `{"a: hush":""}`, `{"a":hush}`} {
		shown += a.enlist(400, x, "wrong", branch(wrong)).Message
	}
	require.False(t, t.Failed())

	p.handlers.Store("stock", func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusInternalServerError)
		assert.NoError(t, json.NewEncoder(w).Encode([]string{"unknown tenant", r.Header.Get("X-Tenant")}))
	})
	a.decide(200, x, "rollback")
	open := qiao("tx", "show", x, "--json")
	require.Contains(t, open, "unknown tenant")
	require.Contains(t, open, "X-Tenant")
	shown += open + qiao("doctor") + server.Log()

	server.Kill()
	p.handlers.Store("stock", func(_ http.ResponseWriter, r *http.Request) {
		p.record(x, r.Header.Get("X-Tenant")+","+r.Header.Get("Authorization"))
	})
	server.Restart()
	require.Equal(t, "rollback", a.outcome(x))
	require.Equal(t, []string{"hush4,", "hush1,Bearer hush2/hush3"}, p.callsOf(x))
	require.Eventually(t, func() bool { return strings.Contains(qiao("tx", "export"), x) }, patience, poll)
	require.NotContains(t, shown+qiao("tx", "show", x, "--json")+qiao("tx", "export")+server.Log(), "hush")
}

func TestBehindAnIngressThatRewritesPaths(t *testing.T) {
	t.Parallel()
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		assert.NoError(t, err)
		if err := barrier.VerifyTarget(r, body, secret, "/stock"+r.RequestURI); err != nil {
			http.Error(w, err.Error(), http.StatusUnauthorized)
		}
	}))
	defer service.Close()
	ingress := testenv.Nginx(t, fmt.Sprintf(
		"server { listen 8080; location /stock/ { proxy_pass %s/; } location /account/ { proxy_pass %[1]s/; } }", service.URL))
	p := &participant{url: "http://" + ingress + "/"}
	address := testenv.Qiao(t, p.flags(t)...).Address()
	a := at(t, address)
	qiao := commandLine(t, address)
	cancel := func(path string) answer {
		x := a.begin(200, path, beginBody).XID
		a.enlist(200, x, "k", `{"action":"a","compensate":"`+p.url+path+`"}`)
		return a.decide(200, x, "rollback")
	}
	require.True(t, cancel("stock/cancel?a=%20b").Done)

	// The call for another service arrives with the same path, and is refused.
	misrouted := cancel("account/cancel")
	require.False(t, misrouted.Done)
	require.Contains(t, qiao("tx", "show", misrouted.XID), "if a proxy rewrites")
}
