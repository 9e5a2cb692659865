package seatago

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	_ "github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/server/servertest"
	"github.com/qiao-tx/qiao/tm"
)

// settings is a minimal seatago.yml.
//
// Data validation is off, because in seata-go 1.2.0 it fails if a table has a column that the statement does not set.
// Heartbeats are rare, because they have their own sequence of ids, and a heartbeat can consume the reply to a pending
// request with the same id.
const settings = `seata:
  application-id: stock
  tx-service-group: default_tx_group
  getty:
    session:
      cron-period: 10m
  client:
    undo:
      log-table: undo_log
      data-validation: false
  service:
    vgroup-mapping:
      default_tx_group: default
    grouplist:
      default: %s
`

// event is a notification from the service. The service waits until the test closes answered.
type event struct {
	name, detail string
	answered     chan struct{}
}

// service is a running seata-go service.
type service struct {
	t      *testing.T
	events chan event
	url    string
	// result receives the error text of the work in progress.
	result chan string
}

// patience is the timeout after which a hanging test fails.
const patience = 2 * time.Minute

func listen() (net.Listener, error) { return net.Listen("tcp", "127.0.0.1:0") }

// notifyTest sends an event to the test, and waits until the test lets the service continue.
func notifyTest(what, more string) error {
	answer, err := http.Get(os.Getenv(testVariable) + "/" + what + "?more=" + url.QueryEscape(more))
	if err != nil {
		return err
	}
	return answer.Body.Close()
}

func start(t *testing.T, coordinator, dsn string) *service {
	s := &service{t: t, events: make(chan event)}
	listener := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		e := event{r.URL.Path[1:], r.URL.Query().Get("more"), make(chan struct{})}
		select {
		case s.events <- e:
			select {
			case <-e.answered:
			case <-r.Context().Done():
			}
		case <-r.Context().Done():
		}
	}))
	t.Cleanup(listener.Close)
	file := filepath.Join(t.TempDir(), "seatago.yml")
	require.NoError(t, os.WriteFile(file, fmt.Appendf(nil, settings, coordinator), 0o600))
	process := exec.Command(os.Args[0])
	process.Env = append(os.Environ(), serviceVariable+"="+file, dsnVariable+"="+dsn, testVariable+"="+listener.URL, "GORACE=exitcode=0")
	process.Stdout, process.Stderr = t.Output(), t.Output()
	_, err := process.StdinPipe() // the pipe closes when the test process exits, for whatever reason
	require.NoError(t, err)
	require.NoError(t, process.Start())
	t.Cleanup(func() {
		_ = process.Process.Kill()
		_ = process.Wait()
	})
	s.url = "http://" + s.next("ready", nil)
	return s
}

// next waits for the named event, calls do while the service is waiting, and returns the event's detail.
func (s *service) next(what string, do func()) string {
	s.t.Helper()
	select {
	case e := <-s.events:
		defer close(e.answered)
		require.Equal(s.t, what, e.name)
		if do != nil {
			do()
		}
		return e.detail
	case text := <-s.result:
		require.Fail(s.t, "the service has ended its work before: "+what, text)
		return ""
	case <-time.After(patience):
		require.Fail(s.t, "the service does not tell: "+what)
		return ""
	}
}

// run makes the service start some work. Call ended to get its error.
func (s *service) run(o work) {
	body, err := json.Marshal(o)
	require.NoError(s.t, err)
	done := make(chan string, 1)
	s.result = done
	go func() {
		answer, err := http.Post(s.url, "application/json", bytes.NewReader(body))
		if err != nil {
			done <- err.Error()
			return
		}
		text, err := io.ReadAll(answer.Body)
		_ = answer.Body.Close()
		if err != nil {
			text = []byte(err.Error())
		}
		done <- string(text)
	}()
}

func (s *service) ended() string {
	s.t.Helper()
	select {
	case text := <-s.result:
		return text
	case e := <-s.events:
		close(e.answered)
		require.Fail(s.t, "the service tells something unexpected", e.name)
	case <-time.After(patience):
		require.Fail(s.t, "the service does not answer")
	}
	return ""
}

// coordinatorProxy forwards connections to the coordinator, and can cut them.
type coordinatorProxy struct {
	mu    sync.Mutex
	conns []net.Conn
}

func (w *coordinatorProxy) to(t *testing.T, target string) (address string) {
	listener, err := listen()
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close(); w.cut() })
	go func() {
		for {
			from, err := listener.Accept()
			if err != nil {
				return
			}
			to, err := net.Dial("tcp", target)
			if err != nil {
				_ = from.Close()
				continue
			}
			w.mu.Lock()
			w.conns = append(w.conns, from, to)
			w.mu.Unlock()
			for _, pair := range [][2]net.Conn{{from, to}, {to, from}} {
				go func() {
					_, _ = io.Copy(pair[0], pair[1])
					_ = pair[0].Close()
				}()
			}
		}
	}()
	return listener.Addr().String()
}

func (w *coordinatorProxy) cut() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.conns {
		_ = c.Close()
	}
	w.conns = nil
}

func TestAServiceOfSeataGo(t *testing.T) {
	dsn := testenv.MariaDB(t)
	coordinator := servertest.Start(t)
	var way coordinatorProxy
	plain, err := sql.Open("mysql", dsn)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, plain.Close()) })
	require.NoError(t, datasource.CreateUndoTable(t.Context(), plain, datasource.MySQL))
	for _, statement := range []string{
		"CREATE TABLE stock (id BIGINT PRIMARY KEY, name VARCHAR(40), count INT) DEFAULT CHARSET utf8mb4",
		"INSERT INTO stock VALUES (7, 'hat', 10)",
	} {
		_, err := plain.Exec(statement)
		require.NoError(t, err)
	}
	count := func() (n int) {
		require.NoError(t, plain.QueryRow("SELECT count FROM stock WHERE id = 7").Scan(&n))
		return n
	}
	s := start(t, way.to(t, coordinator), testenv.WithParameters(dsn, "interpolateParams=true")) // seata-go needs this parameter

	c, err := client.Open(t.Context(), client.Config{Addresses: []string{coordinator}, ApplicationID: "order"})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close(context.Background())) })
	own, err := datasource.Open(t.Context(), c.RM(), datasource.Config{Driver: "mysql", DSN: dsn, SeataGo: true, LockWait: time.Millisecond})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, own.Close()) })
	take := func(n int) error {
		return c.TM().Run(t.Context(), tm.Options{Name: "order"}, func(ctx context.Context) error {
			_, err := own.ExecContext(ctx, "UPDATE stock SET count = count - ? WHERE id = 7", n)
			return err
		})
	}
	update := []string{"UPDATE stock SET count = count - 3 WHERE id = 7"}

	// AT: first a commit, then a rollback. Our service must respect the second transaction's lock while it is open.
	s.run(work{Statements: update})
	s.next("worked", nil)
	require.Empty(t, s.ended())
	require.Equal(t, 7, count())
	s.run(work{Statements: update, Fail: true})
	s.next("worked", func() {
		require.Equal(t, 4, count())
		err := take(1)
		require.ErrorIs(t, err, rm.ErrLockConflict)
		require.NotContains(t, err.Error(), "secret", "the password")
	})
	require.Contains(t, s.ended(), "asked to fail")
	require.Equal(t, 7, count())
	require.NoError(t, take(1))
	require.Equal(t, 6, count())

	testTCC(s, &way, &operator.Client{Server: coordinator})
}

// testTCC checks that an action is confirmed after a commit, and cancelled after a rollback.
func testTCC(s *service, way *coordinatorProxy, people *operator.Client) {
	t := s.t
	for _, fail := range []bool{false, true} {
		s.run(work{Try: "two hats", Fail: fail})
		require.Equal(t, "two hats", s.next("try", nil))
		s.next("worked", nil)
		if fail {
			s.next("cancel", nil)
			require.Contains(t, s.ended(), "asked to fail")
		} else {
			s.next("confirm", nil)
			require.Empty(t, s.ended())
		}
	}

	// After a reconnect, the service does not register its resources again. It must still get its phase-two request.
	s.run(work{Try: "a hat"})
	s.next("try", nil)
	s.next("worked", func() {
		open, err := people.Transactions(t.Context(), operator.Filter{Statuses: []string{"Begin"}})
		require.NoError(t, err)
		require.Len(t, open.Items, 1)
		way.cut()
		acted := make(chan error, 1)
		go func() {
			_, err := people.Act(t.Context(), open.Items[0].XID, operator.Action{Kind: operator.Rollback, Reason: "its service is cut off"})
			acted <- err
		}()
		s.next("cancel", nil)
		require.NoError(t, <-acted)
	})
	s.ended()
}
