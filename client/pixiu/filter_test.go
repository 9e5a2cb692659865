package pixiu

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	pixiuclient "github.com/apache/dubbo-go-pixiu/pkg/client"
	"github.com/apache/dubbo-go-pixiu/pkg/common/extension/filter"
	pixiuhttp "github.com/apache/dubbo-go-pixiu/pkg/context/http"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/propagation"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/tm"
)

// coordinator is a fake that records commits and rollbacks in did. Begin returns the error in begins, and Commit and
// Rollback return the status in ends.
type coordinator struct {
	did    []string
	begins error
	ends   protocol.GlobalStatus
}

func (c *coordinator) Begin(context.Context, string, time.Duration) (string, error) {
	return "10.0.0.7:8091:42", c.begins
}

func (c *coordinator) Commit(context.Context, string) (protocol.GlobalStatus, error) {
	c.did = append(c.did, "commit")
	return c.ends, nil
}

func (c *coordinator) Rollback(context.Context, string) (protocol.GlobalStatus, error) {
	c.did = append(c.did, "rollback")
	return cmp.Or(c.ends, protocol.StatusRollbacked), nil
}

func (c *coordinator) Status(context.Context, string) (protocol.GlobalStatus, error) {
	return protocol.StatusFinished, nil
}

// pass sends a request through the filter in the same way as Pixiu. The service callback plays the role of the upstream
// service, and stores its response in the HttpContext.
func pass(t *testing.T, c tm.Coordinator, cfg Config, r *http.Request, service func(*pixiuhttp.HttpContext)) *http.Response {
	t.Helper()
	return passWith(t, tm.New(c), cfg, r, service)
}

func passWith(t *testing.T, m *tm.Manager, cfg Config, r *http.Request, service func(*pixiuhttp.HttpContext)) *http.Response {
	t.Helper()
	made, err := plugin{m}.CreateFilterFactory()
	require.NoError(t, err)
	*made.Config().(*Config) = cfg
	require.NoError(t, made.Apply())
	w := httptest.NewRecorder()
	hc := &pixiuhttp.HttpContext{Request: r, Writer: w, Params: map[string]any{}}
	chain := filter.NewDefaultFilterChain()
	require.NoError(t, made.PrepareFilterChain(hc, chain))
	chain.OnDecode(hc)
	if !hc.LocalReply() {
		service(hc)
	}
	chain.OnEncode(hc)
	if !hc.LocalReply() {
		hc.Writer.WriteHeader(hc.GetStatusCode())
		switch answer := hc.TargetResp.(type) {
		case *pixiuclient.UnaryResponse:
			_, err = hc.Writer.Write(answer.Data)
		case *pixiuclient.StreamResponse:
			_, err = io.Copy(hc.Writer, answer.Stream)
		}
		require.NoError(t, err)
	}
	return w.Result()
}

func body(t *testing.T, r *http.Response) string {
	t.Helper()
	text, err := io.ReadAll(r.Body)
	require.NoError(t, err)
	return string(text)
}

// answers returns a service that stores a streamed response in the HttpContext, as Pixiu's proxies do.
func answers(status int, stream io.ReadCloser) func(*pixiuhttp.HttpContext) {
	return func(hc *pixiuhttp.HttpContext) {
		hc.AddHeader("Set-Cookie", "a=b")
		hc.StatusCode(status)
		hc.TargetResp = pixiuclient.NewStreamResponse(stream, false)
	}
}

func text(s string) io.ReadCloser { return io.NopCloser(strings.NewReader(s)) }

// broken is a response body that is cut off before its end.
type broken struct{ io.Reader }

func (broken) Read([]byte) (int, error) { return 0, io.ErrUnexpectedEOF }
func (broken) Close() error             { return nil }

func TestTheAnswerDecides(t *testing.T) {
	begin := Config{Routes: []Route{{Prefix: "/order", Methods: []string{"POST"}, Transaction: Begin}}}
	for name, c := range map[string]struct {
		service func(*pixiuhttp.HttpContext)
		ends    protocol.GlobalStatus
		did     string
		status  int
		body    string
	}{
		"done":       {answers(201, text("done")), protocol.StatusCommitted, "commit", 201, "done"},
		"redirected": {answers(303, text("")), protocol.StatusCommitted, "commit", 303, ""},
		"refused":    {answers(409, text("sold out")), 0, "rollback", 409, "sold out"},
		"broken off": {answers(200, broken{}), 0, "rollback", 502, "unexpected EOF"},
		"too long":   {answers(200, text(strings.Repeat("x", maxBody+1))), 0, "rollback", 502, "may have"},
		"a panic of Pixiu": {func(hc *pixiuhttp.HttpContext) { hc.SendLocalReply(500, []byte("panic recovered")) },
			0, "rollback", 500, "panic recovered"},
		"too late":                      {answers(200, text("done")), protocol.StatusTimeoutRollbacked, "commit", 504, "has timed out"},
		"too late, and not undone":      {answers(200, text("done")), protocol.StatusTimeoutRollbackFailed, "commit", 500, "an operator"},
		"refused by one, done by other": {answers(409, text("sold out")), protocol.StatusRollbackFailed, "rollback", 500, "an operator"},
	} {
		t.Run(name, func(t *testing.T) {
			tc := &coordinator{ends: c.ends}
			answer := pass(t, tc, begin, httptest.NewRequest(http.MethodPost, "/order/7", nil), func(hc *pixiuhttp.HttpContext) {
				joined, err := carry.Policy{}.Join(t.Context(), carry.Headers(hc.Request.Header))
				assert.NoError(t, err)
				assert.Equal(t, "10.0.0.7:8091:42", xid.FromContext(joined))
				assert.Equal(t, "10.0.0.7:8091:42", xid.FromContext(hc.Request.Context()))
				c.service(hc)
			})
			assert.Equal(t, []string{c.did}, tc.did)
			assert.Equal(t, c.status, answer.StatusCode)
			assert.Contains(t, body(t, answer), c.body)
			assert.Equal(t, c.ends == protocol.StatusCommitted || name == "refused", answer.Header.Get("Set-Cookie") != "")
		})
	}
}

// If the caller disconnects, the transaction must roll back. The caller has not learned that its order was accepted,
// and may place it again.
func TestACallerThatHasGone(t *testing.T) {
	tc := &coordinator{}
	ctx, leave := context.WithCancel(t.Context())
	r := httptest.NewRequest(http.MethodPost, "/order", nil).WithContext(ctx)
	pass(t, tc, Config{Routes: []Route{{Prefix: "/", Transaction: Begin}}}, r, func(hc *pixiuhttp.HttpContext) {
		leave()
		answers(200, text("done"))(hc)
	})
	assert.Equal(t, []string{"rollback"}, tc.did)
}

func TestWhatAServiceGets(t *testing.T) {
	const foreign = "10.0.0.9:8091:7"
	for name, c := range map[string]struct {
		transaction Transaction
		brought     string
		gets        string
		status      int
	}{
		"none":              {None, foreign, "", 200},
		"no route":          {"", foreign, "", 200},
		"forward":           {Forward, foreign, foreign, 200},
		"forward, nonsense": {Forward, "nonsense", "", 400},
		"begin":             {Begin, foreign, "10.0.0.7:8091:42", 200},
	} {
		t.Run(name, func(t *testing.T) {
			var cfg Config
			if c.transaction != "" {
				cfg.Routes = []Route{{Prefix: "/", Transaction: c.transaction}}
			}
			r := httptest.NewRequest(http.MethodGet, "/", nil)
			r.Header.Set("tx_xid", c.brought)
			got := ""
			answer := pass(t, &coordinator{ends: protocol.StatusCommitted}, cfg, r, func(hc *pixiuhttp.HttpContext) {
				got = xid.FromContext(hc.Request.Context())
				if got == "" {
					assert.Empty(t, hc.Request.Header)
				}
				answers(200, text(""))(hc)
			})
			assert.Equal(t, c.gets, got)
			assert.Equal(t, c.status, answer.StatusCode)
		})
	}
}

// Pixiu routes /ORDERS/7 to the same Dubbo service as /Orders/7, so the filter must ignore letter case too.
func TestPathsInAnyLetterCase(t *testing.T) {
	cfg := Config{Routes: []Route{{Prefix: "/Orders", Transaction: Begin}}}
	for _, path := range []string{"/Orders/7", "/orders/7", "/ORDERS/7"} {
		tc := &coordinator{ends: protocol.StatusCommitted}
		pass(t, tc, cfg, httptest.NewRequest(http.MethodPost, path, nil), answers(200, text("")))
		assert.Equal(t, []string{"commit"}, tc.did, path)
	}
}

func TestRefusals(t *testing.T) {
	never := func(*pixiuhttp.HttpContext) { t.Error("the service is called") }
	r := httptest.NewRequest(http.MethodGet, "/", nil)
	answer := pass(t, &coordinator{begins: errors.New("away")}, Config{Routes: []Route{{Prefix: "/", Transaction: Begin}}}, r, never)
	assert.Equal(t, 503, answer.StatusCode)
	assert.Contains(t, body(t, answer), "nothing was done")
	for want, route := range map[string]Route{
		"want the beginning of a path":    {Prefix: "order", Transaction: Begin},
		"want none, begin or forward":     {Prefix: "/", Transaction: "start"},
		"timeout of route / is -1s: must": {Prefix: "/", Transaction: Begin, Timeout: -time.Second},
	} {
		answer := pass(t, &coordinator{}, Config{Routes: []Route{route}}, r, never)
		assert.Equal(t, 500, answer.StatusCode)
		assert.Contains(t, body(t, answer), want)
	}
}

// Pixiu takes the attachments of a Dubbo call from the global propagator, so that propagator must inject the
// transaction.
func TestAttachments(t *testing.T) {
	t.Cleanup(func() { otel.SetTextMapPropagator(propagation.NewCompositeTextMapPropagator()) })
	for range 2 { // First without another propagator, and then together with TraceContext.
		carryOverDubbo()
		carrier := propagation.MapCarrier{}
		otel.GetTextMapPropagator().Inject(t.Context(), carrier)
		assert.Empty(t, carrier)
		otel.GetTextMapPropagator().Inject(xid.NewContext(t.Context(), "10.0.0.7:8091:42"), carrier)
		assert.Equal(t, propagation.MapCarrier{"TX_XID": "10.0.0.7:8091:42", "TX_BRANCH_TYPE": "AT", "retries": "0"}, carrier)
		otel.SetTextMapPropagator(propagation.TraceContext{})
	}
}
