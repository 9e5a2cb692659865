//go:build unix

package system

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm/tcc"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

func TestOneServer(t *testing.T) {
	t.Parallel()
	p := newParticipant(t)
	address := testenv.Qiao(t, p.flags(t)...).Address()
	for name, test := range map[string]func(*testing.T, string, *participant){
		"bad input": testBadInput, "with Go": testWithGo, "time-out": testTimeOut, "repair": testRepair,
		"slow participant": testSlowParticipant, "Seata's protocol": testSeataClientsCannotMakeCalls,
	} {
		t.Run(name, func(t *testing.T) { test(t, address, p) })
	}
}

func testBadInput(t *testing.T, address string, p *participant) {
	a := at(t, address)
	for _, body := range []string{"", "{}", "null", `{"name":"$Saga_a"}`, `{"name":"a\u0000"}`, `{"name":"a","timeout":1}`,
		`{"name":"a","timeoutMillis":-1}`, `{"name":"a","timeoutMillis":4294967297}`} {
		a.begin(400, "bad", body)
	}
	a.begin(400, "", beginBody)
	a.begin(413, "bad", `{"name":"`+strings.Repeat("a", 70_000)+`"}`)
	x := a.begin(200, "bad", beginBody).XID
	for _, body := range []string{`{"action":"a"}`, `{"action":"a","confirm":"URL"}`, `{"action":"a","cancel":"URL","compensate":"URL"}`,
		`{"action":"a\r\nb","compensate":"URL"}`, `{"action":"a","compensate":"URL../b"}`, `{"action":"a","confirm":"URL%2e%2e","cancel":"URL"}`} {
		a.enlist(400, x, "k", strings.ReplaceAll(body, "URL", p.url))
	}
	for header, want := range map[string]int{
		"Origin: http://" + address: 403, "Sec-Fetch-Site: cross-site": 403, "Qiao-Application: ": 400, "Qiao-Application: a:b": 400,
	} {
		a.with(header).decide(want, x, "commit")
	}
	a.decide(400, "7", "commit")
	a.decide(404, address+":7", "commit")
	a.decide(404, address+":7", "rollback")
	a.enlist(404, address+":7", "k", p.branch("a", "{}"))
	require.Equal(t, "none", a.do(200, "GET", "/"+x+"/outcome?wait=20ms", "").Decision)
	require.True(t, a.decide(200, x, "rollback").Done)
	require.Empty(t, p.callsOf(x))
}

func testWithGo(t *testing.T, address string, p *participant) {
	a := at(t, address)
	c, err := client.Open(t.Context(), client.Config{Addresses: []string{address}, ApplicationID: "shop"})
	require.NoError(t, err)
	defer c.Close(t.Context())
	records := func(call string) func(context.Context, string) error {
		return func(_ context.Context, x string) error { p.record(x, call); return nil }
	}
	action, err := tcc.Register(t.Context(), c.RM(), tcc.Action[string]{
		Name: "go", Try: records("try go"), Confirm: records("confirm go"), Cancel: records("cancel go"),
	})
	require.NoError(t, err)
	work := func(ctx context.Context, x string) {
		a.enlist(200, x, "1", p.branch("stock", "{}"))
		require.NoError(t, action.Try(ctx, x))
		a.enlist(200, x, "2", `{"action":"mail","compensate":"`+p.url+`cancel"}`)
	}

	x := a.begin(200, t.Name(), beginBody).XID
	work(xid.NewContext(t.Context(), x), x)
	a.decide(200, x, "commit")
	require.Equal(t, "commit", a.outcome(x))
	require.Equal(t, []string{"try go", "confirm stock {}", "confirm go"}, p.callsOf(x))

	soldOut := errors.New("sold out")
	require.ErrorIs(t, c.TM().Run(t.Context(), tm.Options{Name: "go", Timeout: patience}, func(ctx context.Context) error {
		x = xid.FromContext(ctx)
		work(ctx, x)
		return soldOut
	}), soldOut)
	require.Equal(t, "rollback", a.outcome(x))
	require.Equal(t, []string{"try go", "cancel mail {}", "cancel go", "cancel stock {}"}, p.callsOf(x))
}

func testTimeOut(t *testing.T, address string, p *participant) {
	a := at(t, address)
	x := a.begin(200, t.Name(), `{"name":"late","timeoutMillis":1}`).XID
	require.Equal(t, "rollback", a.outcome(x))
	a.enlist(409, x, "k", p.branch("a", "{}"))
	a.decide(409, x, "commit")
}

func testRepair(t *testing.T, address string, p *participant) {
	a := at(t, address)
	ops := &operator.Client{Server: address}
	for _, status := range []int{307, 409, 504} {
		p.answers("broken", status)
		x := a.begin(200, fmt.Sprint(t.Name(), status), beginBody).XID
		branch, _ := strconv.ParseInt(a.enlist(200, x, "k", p.branch("broken", `{"n":7}`)).Branch, 10, 64)
		require.False(t, a.do(200, "POST", "/"+x+"/rollback", `{"cause":"sold out"}`).Done)
		resolve := operator.Action{Kind: operator.Resolve, Branch: branch, Reason: "test"}
		if status != 409 {
			_, err := ops.Act(t.Context(), x, resolve)
			require.Error(t, err, "the retries go on")
			_, err = ops.Act(t.Context(), x, operator.Action{Kind: operator.Stop, Reason: "test"})
			require.NoError(t, err)
		}
		var d operator.Details
		require.Eventually(t, func() bool {
			d, _ = ops.Transaction(t.Context(), x)
			return d.Phase == operator.Waiting && !d.InFlight
		}, patience, poll)
		require.Equal(t, "订单-7, sold out", d.Key+", "+d.Cause)
		require.Contains(t, d.Parts[0].Error, fmt.Sprint("/tcc/cancel answered ", status))
		require.Less(t, len(d.Parts[0].Error), 600)
		require.False(t, d.Parts[0].Gone)
		require.Contains(t, d.Actions[len(d.Actions)-1].Work.Input, `{"n":7}`)
		_, err := ops.Act(t.Context(), x, resolve)
		require.NoError(t, err)
		require.Equal(t, "rollback", a.outcome(x))
	}
}

func testSlowParticipant(t *testing.T, address string, p *participant) {
	a := at(t, address)
	var hanging atomic.Int64
	var commits sync.WaitGroup
	defer commits.Wait()
	release := make(chan struct{})
	defer close(release)
	p.handlers.Store("slow", func(http.ResponseWriter, *http.Request) { hanging.Add(1); <-release })
	commit := func(key, action string) string {
		x := a.begin(200, t.Name()+key, beginBody).XID
		a.enlist(200, x, "k", p.branch(action, "{}"))
		return a.decide(200, x, "commit").XID
	}
	for i := range 150 {
		commits.Go(func() { commit(fmt.Sprint(i), "slow") })
	}
	require.Eventually(t, func() bool { return hanging.Load() >= 128 }, patience, poll)
	require.Equal(t, "commit", a.outcome(commit("", "quick")))
}

func testSeataClientsCannotMakeCalls(t *testing.T, address string, p *participant) {
	nc, err := net.Dial("tcp", address)
	require.NoError(t, err)
	conn := rpc.New(nc, rpc.Options{Handler: func(*rpc.Conn, rpc.Request) {}})
	defer conn.Close(nil)
	call := func(m protocol.Message) protocol.Message {
		r, err := conn.Call(t.Context(), m, map[string]string{protocol.HeadLevel: protocol.Level, protocol.HeadClient: "shop:http"})
		require.NoError(t, err)
		return r.Message
	}
	call(&protocol.RegisterTM{Identity: protocol.Identity{Version: protocol.SeataVersion, ApplicationID: "shop:http", Group: "http"}})

	a := at(t, address)
	x := a.begin(200, t.Name(), beginBody).XID
	branch, _ := strconv.ParseInt(a.enlist(200, x, "k", p.branch("stock", "1")).Branch, 10, 64)
	data := `{"confirm":"` + p.url + `confirm","cancel":"` + p.url + `cancel","body":2}`
	result, _ := protocol.ResultOf(call(&protocol.BranchReport{
		XID: x, BranchID: branch, Type: protocol.TypeTCC, Status: protocol.BranchPhaseOneFailed, ApplicationData: data,
	}))
	require.Contains(t, result.Message, "cannot be changed")
	call(&protocol.BranchRegister{XID: x, Type: protocol.TypeTCC, ResourceID: strings.TrimSuffix(p.url, "/tcc/") + "#stock", ApplicationData: data})
	require.Equal(t, "CommitRetrying", a.decide(200, x, "commit").Status)
	require.Equal(t, []string{"confirm stock 1"}, p.callsOf(x))

	saga := call(&protocol.GlobalBegin{Name: "$Saga_a"}).(*protocol.GlobalBeginResult).XID
	a.enlist(422, saga, "k", p.branch("stock", "1"))
}

func TestOffUntilConfigured(t *testing.T) {
	t.Parallel()
	a := at(t, testenv.Qiao(t).Address())
	require.Contains(t, a.begin(403, "k", beginBody).Message, "turned off")
	a.decide(403, "a:1:1", "commit")
	a.decide(403, "a:1:1", "rollback")
}

func TestCredentialsAndLimits(t *testing.T) {
	t.Parallel()
	p := newParticipant(t)
	ca := testenv.NewAuthority(t)
	ca.Issue("server")
	ca.Issue("billing")
	address := testenv.Qiao(t, p.flags(t, "--max-branches", "1", "--max-application-requests", "1",
		"--tls-cert-file", ca.Path("server.crt"), "--tls-key-file", ca.Path("server.key"), "--tls-ca-file", ca.Path("ca.crt"),
		"--credentials-file", file(t,
			"shop:\n  tokens: [token-of-the-shop]\nbilling:\n  certificates: [billing]\n  own-transactions-only: true\n"))...).Address()
	a := at(t, address)
	a.url, a.client = "https://"+address, &http.Client{Transport: &http.Transport{DialTLSContext: ca.Source("billing").Dial}}
	shop := a.with("Authorization: Bearer token-of-the-shop")
	billing := a.with("Qiao-Application: billing")
	a.begin(401, "k", beginBody)
	a.with("Authorization: Bearer another-token").begin(401, "k", beginBody)
	shop.with("Qiao-Application: other").begin(401, "k", beginBody)

	x := shop.begin(200, "k", beginBody).XID
	a.do(401, "GET", "/"+x+"/outcome", "")
	billing.enlist(200, x, "1", p.branch("bill", "{}"))
	require.Contains(t, billing.enlist(422, x, "2", p.branch("bill", "{}")).Message, "max-branches")
	billing.decide(422, x, "commit")
	billing.decide(422, x, "rollback")

	var during atomic.Int64
	p.handlers.Store("bill", func(http.ResponseWriter, *http.Request) {
		during.CompareAndSwap(0, int64(shop.once("GET", "/"+x+"/outcome", "").code))
	})
	shop.decide(200, x, "commit")
	require.EqualValues(t, 429, during.Load())
}

func TestParticipantWithMutualTLS(t *testing.T) {
	t.Parallel()
	ca := testenv.NewAuthority(t)
	ca.Issue("stock")
	ca.Issue("qiao")
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	server.Listener = tls.NewListener(server.Listener, ca.Source("stock").Server(true))
	server.Start()
	defer server.Close()
	p := &participant{url: "https://" + server.Listener.Addr().String() + "/"}
	a := at(t, testenv.Qiao(t, p.flags(t, "--http-ca-file", ca.Path("ca.crt"),
		"--http-cert-file", ca.Path("qiao.crt"), "--http-key-file", ca.Path("qiao.key"))...).Address())
	x := a.begin(200, "k", beginBody).XID
	a.enlist(200, x, "k", p.branch("stock", "{}"))
	a.decide(200, x, "commit")
	require.Equal(t, "commit", a.outcome(x))
}
