//go:build linux

package javatc

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client"
	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/rpc"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
)

// service is a process of the application "shop" that runs a test's commands. It is a javapeer.Peer or a goService.
type service interface {
	Do(javapeer.Command) javapeer.Answer
}

// goService runs the commands of a javapeer.Peer with the Go SDK, without a JVM. It also implements the TCC action.
type goService struct {
	w       *world
	address string
	app     *client.Client
	db      *sql.DB

	mu    sync.Mutex
	calls []string // the calls of the action, such as "confirm 42"
}

// startGo starts a service in Go that knows one coordinator.
func (w *world) startGo(address string) service {
	w.t.Helper()
	s := &goService{w: w, address: address}
	var err error
	s.app, err = client.Open(w.t.Context(), client.Config{
		Addresses: []string{address}, ApplicationID: shopApplication, RMTimeout: sidePatience, Logger: slog.New(slog.DiscardHandler),
	})
	require.NoError(w.t, err)
	w.t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), sidePatience)
		defer cancel()
		assert.NoError(w.t, s.app.Close(ctx))
	})
	s.db, err = datasource.Open(w.t.Context(), s.app.RM(), datasource.Config{Driver: "mysql", DSN: w.booksDSN, LockWait: 20 * time.Millisecond})
	require.NoError(w.t, err)
	w.t.Cleanup(func() { assert.NoError(w.t, s.db.Close()) })
	require.NoError(w.t, s.app.RM().RegisterResource(w.t.Context(), s))
	return s
}

// Do implements service.
func (s *goService) Do(c javapeer.Command) (a javapeer.Answer) {
	x, _ := c["xid"].(string)
	ctx := xid.NewContext(s.w.t.Context(), x)
	var err error
	switch c["op"] {
	case "begin":
		a.XID, err = s.begin(c["name"].(string), c["timeout"].(int64))
	case "sql":
		for _, statement := range c["statements"].([]string) {
			if _, failed := s.db.ExecContext(ctx, statement); failed != nil {
				err = errors.Join(err, failed)
			}
		}
	case "try":
		a.Branch, err = s.try(ctx, x)
	case "commit":
		a.Status, err = s.decide(&protocol.GlobalCommit{Global: protocol.Global{XID: x}})
	case "rollback":
		a.Status, err = s.decide(&protocol.GlobalRollback{Global: protocol.Global{XID: x}})
	case "events":
		s.mu.Lock()
		a.Events, s.calls = s.calls, nil
		s.mu.Unlock()
	default:
		err = fmt.Errorf("unknown command %v", c)
	}
	if errors.Is(err, rm.ErrLockConflict) {
		err = fmt.Errorf("LockConflict: %w", err) // matches the name of Java's exception
	}
	if err != nil {
		a.Error = err.Error()
	}
	return a
}

// call sends a request on a new connection, and returns the reply. It is for requests that any process may send about
// any transaction.
func (s *goService) call(request protocol.Message) (protocol.Message, error) {
	conn, err := net.Dial("tcp", s.address)
	if err != nil {
		return nil, err
	}
	c := rpc.New(conn, rpc.Options{})
	defer func() { c.Close(nil); c.Wait() }()
	ctx, cancel := context.WithTimeout(s.w.t.Context(), sidePatience)
	defer cancel()
	if _, err := c.Call(ctx, &protocol.RegisterTM{Identity: protocol.Identity{
		Version: protocol.SeataVersion, ApplicationID: shopApplication, Group: "default_tx_group",
	}}, nil); err != nil {
		return nil, err
	}
	answer, err := c.Call(ctx, request, nil)
	return answer.Message, err
}

func (s *goService) begin(name string, timeoutMillis int64) (x string, err error) {
	answer, err := s.call(&protocol.GlobalBegin{Name: name, TimeoutMillis: int32(timeoutMillis)})
	if err != nil {
		return "", err
	}
	begun := answer.(*protocol.GlobalBeginResult)
	if begun.XID == "" {
		err = errors.New(begun.Message)
	}
	return begun.XID, err
}

func (s *goService) decide(request protocol.Message) (status string, err error) {
	answer, err := s.call(request)
	switch a := answer.(type) {
	case *protocol.GlobalCommitResult:
		return a.Status.String(), err
	case *protocol.GlobalRollbackResult:
		return a.Status.String(), err
	}
	return "", errors.Join(err, fmt.Errorf("the coordinator at %s answers %T", s.address, answer))
}

func (s *goService) try(ctx context.Context, x string) (branch int64, err error) {
	branch, err = s.app.RM().RegisterBranch(ctx, rm.Registration{
		XID: x, Type: protocol.TypeTCC, ResourceID: action, RequestKey: rand.Text(),
		ApplicationData: `{"actionContext":{"actionName":"` + action + `","useTCCFence":false}}`, // phase two may go to Java
	})
	s.called("try", branch)
	return branch, err
}

func (s *goService) called(what string, branch int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls = append(s.calls, fmt.Sprint(what, " ", branch))
}

// ID implements rm.Resource.
func (s *goService) ID() string { return action }

// BranchType implements rm.Resource.
func (s *goService) BranchType() protocol.BranchType { return protocol.TypeTCC }

// Commit implements rm.Resource.
func (s *goService) Commit(_ context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	s.called("confirm", b.ID)
	return protocol.BranchPhaseTwoCommitted, nil
}

// Rollback implements rm.Resource.
func (s *goService) Rollback(_ context.Context, b rm.Branch) (protocol.BranchStatus, error) {
	s.called("cancel", b.ID)
	return protocol.BranchPhaseTwoRollbacked, nil
}

// startJava starts an unmodified Java client that knows one coordinator.
func (w *world) startJava(address string) service {
	w.t.Helper()
	classpath, err := javaClient()
	require.NoError(w.t, err, "build the Java client")
	p := javapeer.Launch(w.t, javapeer.Program{
		Classpath: classpath, Main: "qiao.Peer", Args: []string{shopApplication},
		Options: []string{"-Dclient.rm.lock.retryTimes=2", "-Dservice.default.grouplist=" + address},
	})
	p.Must(javapeer.Command{"op": "datasource", "name": source, "url": w.booksURL})
	p.Must(javapeer.Command{"op": "resource", "name": action})
	return p
}

// javaClient is the class path of the Java client, compiled once per process.
var javaClient = sync.OnceValues(func() (string, error) {
	return javapeer.Compile("../javaclient/peer", "../javaclient/peer/src/main/java")
})

// side is one coordinator, with a service that knows only that coordinator. The services of both sides belong to the
// same application and have the same resources, so each coordinator can send any phase-two request to its own service.
type side struct {
	w       *world
	name    string
	service service
}

const (
	shopApplication = "shop"
	source          = "books"
	action          = "hold"
)

// must runs a command that has to succeed.
func (s *side) must(c javapeer.Command) javapeer.Answer {
	s.w.t.Helper()
	a := s.service.Do(c)
	require.Empty(s.w.t, a.Error, "%v", c)
	return a
}

func (s *side) begin() string {
	return s.must(javapeer.Command{"op": "begin", "name": "side by side", "timeout": ampleTimeout.Milliseconds()}).XID
}

// add changes a row in a branch, which is registered with this side's coordinator.
func (s *side) add(x string, account, amount int) javapeer.Answer {
	return s.change(x, fmt.Sprintf("UPDATE account SET money = money + %d WHERE id = %d", amount, account))
}

func (s *side) change(x, statement string) javapeer.Answer {
	return s.service.Do(javapeer.Command{"op": "sql", "xid": x, "datasource": source, "statements": []string{statement}})
}

// try registers a branch of the TCC action with this side's coordinator.
func (s *side) try(x string) int64 {
	return s.must(javapeer.Command{"op": "try", "xid": x, "name": action}).Branch
}

// decide asks this side's coordinator to commit or roll back, and returns the resulting status.
func (s *side) decide(x, decision string) string {
	return s.must(javapeer.Command{"op": decision, "xid": x}).Status
}

func (s *side) events() []string { return s.must(javapeer.Command{"op": "events"}).Events }

// inBackground runs a service command that blocks until the test's next step. The channel receives the command's
// result.
func inBackground(do func() javapeer.Answer) <-chan javapeer.Answer {
	done := make(chan javapeer.Answer, 1)
	go func() {
		defer close(done)
		done <- do()
	}()
	return done
}
