//go:build unix

package system

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/rm/tcc/barrier"
)

const (
	patience  = 3 * time.Minute // only a hanging test reaches this timeout
	poll      = 10 * time.Millisecond
	secret    = "0123456789abcdef0123456789abcdef"
	beginBody = `{"name":"order","businessKey":"订单-7","timeoutMillis":3600000}`
)

// participant records the calls that it accepts.
type participant struct {
	url string
	// handlers holds handlers that replace the default reply for some actions.
	handlers sync.Map

	mu    sync.Mutex
	calls map[string][]string // by XID
}

func newParticipant(t *testing.T) *participant {
	p := &participant{calls: map[string][]string{}}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return // the coordinator was killed
		}
		b, err := barrier.FromHeader(r.Header)
		assert.NoError(t, err)
		assert.NoError(t, barrier.Verify(r, body, secret))
		assert.Equal(t, "/tcc/"+string(b.Op), r.URL.Path)
		if h, ok := p.handlers.Load(b.Action); ok {
			h.(func(http.ResponseWriter, *http.Request))(w, r)
			return
		}
		p.record(b.XID, fmt.Sprintf("%s %s %s", b.Op, b.Action, body))
	}))
	t.Cleanup(server.Close)
	p.url = server.URL + "/tcc/"
	return p
}

// record notes a call. Like a fence, it ignores a repetition of the previous call.
func (p *participant) record(x, call string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if calls := p.calls[x]; len(calls) == 0 || calls[len(calls)-1] != call {
		p.calls[x] = append(calls, call)
	}
}

func (p *participant) callsOf(x string) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.calls[x]
}

func (p *participant) answers(action string, status int) {
	p.handlers.Store(action, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Location", "/elsewhere")
		http.Error(w, "sorry"+strings.Repeat(".", 1<<20), status)
	})
}

func (p *participant) branch(action, body string) string {
	return fmt.Sprintf(`{"action":%q,"confirm":"%sconfirm","cancel":"%[2]scancel?a=b","body":%s}`, action, p.url, body)
}

// flags returns the server flags that allow calls to the participant.
func (p *participant) flags(t *testing.T, more ...string) []string {
	secrets := file(t, strings.Repeat("x", 32)+"\n"+secret+"\n")
	return append(more, "--http-allow", p.url, "--http-secret-file", secrets, "--retry-after", "20ms", "--retry-max", "200ms")
}

func file(t *testing.T, text string) string {
	name := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(name, []byte(text), 0o600))
	return name
}

// answer has the fields of all API responses. Decoding fails if an id is not a JSON string.
type answer struct {
	XID, Branch, Receipt, Decision, Status, Message string
	Done                                            bool
	code                                            int
}

// app is an application that sends its requests to one node.
type app struct {
	t       *testing.T
	url     string
	client  *http.Client
	headers []string
}

func at(t *testing.T, address string) app {
	return app{t, "http://" + address, http.DefaultClient, []string{"Qiao-Application: shop", "Content-Type: application/json"}}
}

func (a app) with(headers ...string) app {
	a.headers = append(a.headers[:len(a.headers):len(a.headers)], headers...)
	return a
}

func (a app) once(method, path, body string) (got answer) {
	r, _ := http.NewRequestWithContext(a.t.Context(), method, a.url+"/api/v2/transactions"+path, strings.NewReader(body))
	for _, header := range a.headers {
		name, value, _ := strings.Cut(header, ": ")
		r.Header.Set(name, value)
	}
	response, err := a.client.Do(r)
	if err != nil {
		return answer{code: http.StatusServiceUnavailable, Message: err.Error()}
	}
	defer response.Body.Close()
	assert.NoError(a.t, json.NewDecoder(response.Body).Decode(&got))
	got.code = response.StatusCode
	return got
}

// do sends a request, and repeats it after the statuses 503 and 429, as the guide recommends. It expects the final
// status want.
func (a app) do(want int, method, path, body string) (got answer) {
	a.t.Helper()
	for end := time.Now().Add(patience); time.Now().Before(end); <-time.After(poll) {
		got = a.once(method, path, body)
		if got.code != http.StatusServiceUnavailable && got.code != http.StatusTooManyRequests {
			break
		}
	}
	assert.Equal(a.t, want, got.code, "%s %.200s: %s", path, body, got.Message)
	return got
}

func (a app) begin(want int, key, body string) answer {
	a.t.Helper()
	return a.with("Idempotency-Key: "+key).do(want, "POST", "", body)
}

func (a app) enlist(want int, x, key, body string) answer {
	a.t.Helper()
	return a.with("Idempotency-Key: "+key).do(want, "POST", "/"+x+"/branches", body)
}

func (a app) decide(want int, x, decision string) answer {
	a.t.Helper()
	return a.do(want, "POST", "/"+x+"/"+decision, "")
}

// outcome waits until the transaction is done, and returns its decision.
func (a app) outcome(x string) (decision string) {
	a.t.Helper()
	require.Eventually(a.t, func() bool {
		got := a.do(200, "GET", "/"+x+"/outcome?wait=5s", "")
		decision = got.Decision
		return got.Done || a.t.Failed()
	}, patience, poll)
	return decision
}
