//go:build linux

package dubbojava

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	dubboclient "dubbo.apache.org/dubbo-go/v3/client"
	"dubbo.apache.org/dubbo-go/v3/common/constant"
	"dubbo.apache.org/dubbo-go/v3/common/extension"
	"dubbo.apache.org/dubbo-go/v3/filter"
	"dubbo.apache.org/dubbo-go/v3/protocol"
	"dubbo.apache.org/dubbo-go/v3/protocol/base"
	"dubbo.apache.org/dubbo-go/v3/protocol/result"
	"dubbo.apache.org/dubbo-go/v3/server"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/dubbo"
	qiaohttp "github.com/qiao-tx/qiao/client/http"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/tm"
)

const (
	runnerInterface = "qiao.plans.Runner"
	javaHTTP        = "http://127.0.0.1:8080"
	// dubboTimeout is the default call timeout of Dubbo Java.
	dubboTimeout = time.Second
)

// step is one instruction of a plan. The Go and Java services execute steps in the same way.
type step struct {
	Op string `json:"op"`
	// At is the address that the step calls or reports to.
	At   string `json:"at,omitempty"`
	Plan string `json:"plan,omitempty"`
	// Impatient makes Java use Dubbo's default timeout and retries, and the same timeout over HTTP. In Go, an impatient
	// call is cancelled as soon as the called service stalls.
	Impatient bool `json:"impatient,omitempty"`
	// Optional ignores a call's failure, as a fallback does.
	Optional bool `json:"optional,omitempty"`
	// Fallback is a plan that runs if the call fails.
	Fallback string `json:"fallback,omitempty"`
	// Millis is the duration of a WORK step, or the timeout of a call that Go makes.
	Millis int64 `json:"millis,omitempty"`
	// Item identifies the item of a DEBIT or SELL step.
	Item int `json:"item,omitempty"`
	// LockRetries replaces Seata's default of 30 for a DEBIT in Java.
	LockRetries int `json:"lockRetries,omitempty"`
	// Load makes a DEBIT in Java save a value that was loaded "here", or "elsewhere", by the test's own process. Without
	// it, the update is relative.
	Load string `json:"load,omitempty"`
}

func plan(steps ...step) string {
	text, _ := json.Marshal(append([]step{}, steps...)) // Encoding plain values cannot fail.
	return string(text)
}

func call(at string, steps ...step) step { return step{Op: "CALL", At: at, Plan: plan(steps...)} }

func optional(s step) step {
	s.Optional = true
	return s
}

func impatient(s step) step {
	s.Impatient = true
	return s
}

// Only Java executes the next two steps.
func begin(steps ...step) step   { return step{Op: "BEGIN", Plan: plan(steps...)} }
func suspend(steps ...step) step { return step{Op: "SUSPEND", Plan: plan(steps...)} }

var (
	// write adds a row to the database that all services share.
	write = step{Op: "WRITE"}
	fail  = step{Op: "FAIL"}
	// audit is like write, but also works outside of a transaction. Only Go executes it.
	audit = step{Op: "AUDIT"}
	// Only Go executes the next two steps. stall blocks a handler until the plan's settle step. stallOnce does the
	// same, but only if no handler of the plan has stalled yet.
	stall     = step{Op: "STALL"}
	stallOnce = step{Op: "STALL_ONCE"}
)

// Runner executes plans in Go, both as a service and as the initiator of a transaction.
type Runner struct {
	db  *sql.DB
	web *http.Client
	// java maps addresses to the Dubbo connections to Java services.
	java map[string]*dubboclient.Connection
	// running counts the plans that are running, including those whose callers have timed out.
	running atomic.Int64

	mu    sync.Mutex
	state *planState
}

// planState is the state that the handlers of one plan share.
type planState struct {
	// stalled receives a value when a service stalls. released is closed by the first settle step.
	stalled, released chan struct{}
	release           func()
	hasStalled        atomic.Bool
	// handlers is read-locked while a Go handler or one of its filters is running.
	handlers sync.RWMutex
}

func (r *Runner) current() *planState {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.state
}

func (r *Runner) beginPlan() *planState {
	s := &planState{stalled: make(chan struct{}, 1), released: make(chan struct{})}
	s.release = sync.OnceFunc(func() { close(s.released) })
	r.mu.Lock()
	defer r.mu.Unlock()
	r.state = s
	return s
}

func (s *planState) stall() {
	s.hasStalled.Store(true)
	select {
	case s.stalled <- struct{}{}:
	default:
	}
	<-s.released
}

// settle releases the stalled services, and waits until all Go handlers have returned.
func (s *planState) settle() {
	s.release()
	s.handlers.Lock()
	defer s.handlers.Unlock()
}

// Run executes a plan, which is a JSON array of steps.
func (r *Runner) Run(ctx context.Context, text string) (string, error) {
	r.running.Add(1)
	defer r.running.Add(-1)
	var steps []step
	if err := json.Unmarshal([]byte(text), &steps); err != nil {
		return "", err
	}
	for _, s := range steps {
		if err := r.runStep(ctx, s); err != nil && !s.Optional {
			return "", err
		}
	}
	return "done", nil
}

func (r *Runner) runStep(ctx context.Context, s step) (err error) {
	state := r.current()
	switch s.Op {
	case "WRITE": // Ignore cancellation, to imitate a statement that has already been sent.
		_, err = r.db.ExecContext(context.WithoutCancel(ctx), "INSERT INTO work (n) VALUES (1)")
	case "AUDIT":
		err = r.runStep(datasource.AllowLocal(ctx), write)
	case "CALL":
		err = r.call(ctx, s)
		if err != nil && s.Fallback != "" {
			_, err = r.Run(ctx, s.Fallback)
		}
	case "WORK":
		time.Sleep(time.Duration(s.Millis) * time.Millisecond) // This simulates slow business logic.
	case "DEBIT":
		err = r.debit(ctx, s)
	case "SELL":
		err = r.exec(ctx, "INSERT INTO sale (item) VALUES (?)", s.Item)
	case "LOCAL":
		err = r.inLocalTransaction(ctx, s.Plan)
	case "AWAIT":
		state.settle()
	case "STALL":
		state.stall()
	case "STALL_ONCE":
		if !state.hasStalled.Swap(true) {
			// Go measures the caller's timeout from the request's arrival, so Java's retry can finish before that
			// timeout expires.
			timedOut := time.After(dubboTimeout)
			state.stall()
			<-timedOut
		}
	default:
		err = errors.New("as planned")
	}
	return err
}

func (r *Runner) call(ctx context.Context, s step) error {
	timeout := patience
	if s.Millis > 0 {
		timeout = time.Duration(s.Millis) * time.Millisecond
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	if conn := r.java[s.At]; conn != nil {
		// The reply has type any, because over Triple, dubbo-go panics if it must store an exception in another type.
		return conn.CallUnary(ctx, []any{s.Plan}, new(any), "run", dubboclient.WithCallRequestTimeout(timeout))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if s.Impatient {
		go func() {
			select {
			case <-r.current().stalled:
				cancel()
			case <-ctx.Done():
			}
		}()
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, s.At+"/run?plan="+url.QueryEscape(s.Plan), nil)
	if err != nil {
		return err
	}
	response, err := r.web.Do(request)
	if err != nil {
		return err
	}
	body, err := io.ReadAll(response.Body)
	if response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, body)
	}
	return errors.Join(err, response.Body.Close())
}

// tracking is a Dubbo filter that runs around Qiao's filters. It records the running handlers, so that settle can wait
// for them.
type tracking struct{ runner *Runner }

func (f tracking) Invoke(ctx context.Context, next base.Invoker, inv base.Invocation) result.Result {
	defer f.runner.current().enter()()
	return next.Invoke(ctx, inv)
}

func (tracking) OnResponse(_ context.Context, r result.Result, _ base.Invoker, _ base.Invocation) result.Result {
	return r
}

func (s *planState) enter() (leave func()) {
	s.handlers.RLock()
	return s.handlers.RUnlock
}

// neighbours is a test environment with Go services and an unmodified Java service, which share a coordinator and a
// database.
type neighbours struct {
	tc     *testenv.Coordinator
	runner *Runner
	plain  *sql.DB
	dsn    string
	goHTTP string
	// settle is the step that calls planState.settle. stallJava is the step that stalls a Java handler.
	settle, stallJava step
}

func startNeighbours(t *testing.T) *neighbours {
	r := &Runner{web: &http.Client{Transport: &qiaohttp.Transport{}}, java: map[string]*dubboclient.Connection{}}
	dsn := testenv.MariaDB(t)
	n := &neighbours{tc: testenv.Qiao(t), runner: r, dsn: dsn}
	var err error
	n.plain, err = sql.Open("mysql", dsn)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, n.plain.Close()) })
	require.NoError(t, datasource.CreateUndoTable(t.Context(), n.plain, datasource.MySQL))
	_, err = n.plain.Exec("CREATE TABLE work (id INT AUTO_INCREMENT PRIMARY KEY, n INT)")
	require.NoError(t, err)
	r.db, err = open(t.Context(), n.open(t, client.Config{}), dsn)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, r.db.Close()) })
	n.serveHTTP(t)
	n.serveDubbo(t)
	n.startJava(t, os.Getenv(classpathVariable), firstJava)
	return n
}

// service holds the addresses of a service that executes plans.
type service struct{ web, dubbo, triple string }

func serviceAt(web string, ports map[string]int) service {
	return service{web, address(constant.DubboProtocol, ports), address(constant.TriProtocol, ports)}
}

// firstJava is the Java service that startNeighbours starts.
var firstJava = serviceAt(javaHTTP, javaPorts)

// startJava starts a Java service on the shared database, and connects Go to it.
func (n *neighbours) startJava(t *testing.T, classpath string, at service, options ...string) {
	port := func(address string) string { return address[strings.LastIndex(address, ":")+1:] }
	javapeer.Launch(t, javapeer.Program{Classpath: classpath, Main: "qiao.plans.Service", Options: append([]string{
		"-Dspring.datasource.url=" + testenv.JDBC(t, n.dsn), "-Dseata.service.grouplist.default=" + n.tc.Address(),
		"-Ddubbo.protocols.dubbo.host=" + testenv.NamespaceAddress, "-Ddubbo.protocols.tri.host=" + testenv.NamespaceAddress,
		"-Dserver.port=" + port(at.web), "-Ddubbo.protocols.dubbo.port=" + port(at.dubbo), "-Ddubbo.protocols.tri.port=" + port(at.triple),
		// Concurrent purchases must not compete for connections, and a deep plan makes a long URL.
		"-Dspring.datasource.hikari.maximum-pool-size=32", "-Dserver.max-http-request-header-size=1MB",
		"-Dserver.error.include-message=always",
	}, options...)})
	for _, address := range []string{at.dubbo, at.triple} {
		n.runner.java[address] = dialAddress(t, address, runnerInterface)
	}
}

// open returns a coordinator client that is closed when the test ends.
func (n *neighbours) open(t *testing.T, cfg client.Config) *client.Client {
	cfg.Addresses = []string{n.tc.Address()}
	cfg.ApplicationID = "plans-go"
	c, err := client.Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close(context.Background())) })
	return c
}

func (n *neighbours) serveHTTP(t *testing.T) {
	run := qiaohttp.Middleware(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, err := n.runner.Run(r.Context(), r.FormValue("plan")); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}), carry.Policy{})
	mux := http.NewServeMux()
	mux.HandleFunc("/run", func(w http.ResponseWriter, r *http.Request) {
		defer n.runner.current().enter()()
		run.ServeHTTP(w, r)
	})
	mux.HandleFunc("/settle", func(http.ResponseWriter, *http.Request) { n.runner.current().settle() })
	mux.HandleFunc("/stall", func(http.ResponseWriter, *http.Request) { n.runner.current().stall() })
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	n.goHTTP = s.URL
	n.settle = step{Op: "AWAIT", At: s.URL + "/settle"}
	n.stallJava = step{Op: "AWAIT", At: s.URL + "/stall"}
}

func (n *neighbours) serveDubbo(t *testing.T) {
	extension.SetFilter("tracking", func() filter.Filter { return tracking{n.runner} })
	at := func(p protocol.Option, name string) server.ServerOption {
		return server.WithServerProtocol(p.(protocol.ServerOption), protocol.WithIp(testenv.NamespaceAddress), protocol.WithPort(goPorts[name]))
	}
	s, err := server.NewServer(server.SetServerApplication(application()),
		at(protocol.WithDubbo(), constant.DubboProtocol), at(protocol.WithTriple(), constant.TriProtocol))
	require.NoError(t, err)
	require.NoError(t, s.RegisterService(n.runner, server.WithInterface(runnerInterface), server.WithFilter("tracking,"+dubbo.ProviderFilters),
		server.WithSerialization(constant.Hessian2Serialization)))
	ended := make(chan error, 1)
	go func() { ended <- s.Serve() }() // The server runs until the process ends.
	require.NoError(t, awaitListening(goPorts, ended))
}

// outcome is the result of executing a plan.
type outcome struct {
	committed bool
	rows      int
	// hazards lists the kinds of hazards that were reported, separated by spaces.
	hazards string
}

// play executes a plan in a transaction that m begins. If m is nil, Go begins no transaction.
func (n *neighbours) play(t *testing.T, m *tm.Manager, steps ...step) (outcome, error) {
	s := n.runner.beginPlan()
	before := n.hazards(t)
	rows := n.rows(t)
	run := func(ctx context.Context) error {
		_, err := n.runner.Run(ctx, plan(steps...))
		return err
	}
	var err error
	if m == nil {
		err = run(t.Context())
	} else {
		err = m.Run(t.Context(), tm.Options{Name: "plan", Timeout: patience}, run)
	}
	s.settle()
	n.awaitPhaseTwo(t)
	after := n.hazards(t)
	maps.DeleteFunc(after, func(kind string, count uint64) bool { return before[kind] == count })
	kinds := slices.Sorted(maps.Keys(after))
	return outcome{err == nil, n.rows(t) - rows, strings.Join(kinds, " ")}, err
}

// awaitPhaseTwo waits until all transactions have ended. If a rollback is slow, the coordinator replies before it has
// finished.
func (n *neighbours) awaitPhaseTwo(t *testing.T) {
	for deadline := time.Now().Add(patience); n.overview(t).Open > 0; time.Sleep(10 * time.Millisecond) {
		require.True(t, time.Now().Before(deadline), "a transaction does not end")
	}
}

func (n *neighbours) overview(t *testing.T) operator.Overview {
	o, err := (&operator.Client{Server: n.tc.Address(), HTTP: &http.Client{Timeout: time.Minute}}).Overview(t.Context())
	require.NoError(t, err)
	return o
}

func (n *neighbours) hazards(t *testing.T) map[string]uint64 {
	counts := map[string]uint64{}
	for _, h := range n.overview(t).Hazards {
		counts[h.Kind] = h.Count
	}
	return counts
}

func (n *neighbours) rows(t *testing.T) (rows int) {
	require.NoError(t, n.plain.QueryRow("SELECT COUNT(*) FROM work").Scan(&rows))
	return rows
}
