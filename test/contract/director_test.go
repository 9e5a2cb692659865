//go:build linux

package contract

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/tm"
)

// patience is the time after which a step that hangs fails its scenario.
const patience = 2 * time.Minute

// handler is code that runs in a service. It is a function of the test, which sends each of its steps to the service.
type handler func(*session) error

// director accepts a connection for each request that a service receives, and runs the request's handler on it.
type director struct {
	address  string
	lastID   atomic.Int64
	handlers sync.Map // id to handler
	// lastCommand is the time at which any session last sent a command.
	lastCommand atomic.Pointer[time.Time]
}

func startDirector(t *testing.T) *director {
	d := new(director)
	d.address = serveTCP(t, "127.0.0.1", func(conn net.Conn) {
		s := &session{director: d, conn: conn, responses: json.NewDecoder(conn)}
		var hello response
		if err := s.responses.Decode(&hello); err != nil {
			return // the service was killed
		}
		if h, ok := d.handlers.Load(hello.Entered); ok {
			_, _ = s.send(endWith(h.(handler)(s))) // the service responds to its caller instead
		}
	})
	return d
}

// serveTCP calls serve for each connection to the returned address, until the test ends.
func serveTCP(t *testing.T, host string, serve func(net.Conn)) (address string) {
	listener, err := net.Listen("tcp", host+":0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				serve(conn)
			}()
		}
	}()
	return listener.Addr().String()
}

// register returns the id with which a request makes a service run h.
func (d *director) register(h handler) (id string) {
	id = fmt.Sprint(d.lastID.Add(1))
	d.handlers.Store(id, h)
	return id
}

// session controls one running request of a service.
type session struct {
	director  *director
	conn      net.Conn
	responses *json.Decoder
	// xid is the global transaction of the block that was entered last.
	xid string
}

func (s *session) send(c command) (r response, err error) {
	s.director.lastCommand.Store(new(time.Now()))
	if err := errors.Join(s.conn.SetDeadline(time.Now().Add(patience)), json.NewEncoder(s.conn).Encode(c)); err != nil {
		return r, fmt.Errorf("send %s: %w", c.Op, err)
	}
	if err := s.responses.Decode(&r); err != nil {
		return r, fmt.Errorf("no response to %s: %w: %w", c.Op, err, tm.ErrOutcomeUnknown)
	}
	if r.Entered != "" {
		s.xid = r.XID
	}
	return r, r.err()
}

func (s *session) do(c command) error {
	_, err := s.send(c)
	return err
}

func (s *session) exec(statement string, args ...any) error {
	return s.do(command{Op: opExec, SQL: statement, Args: args})
}

// query returns the sum of the query's first column, which is 0 if there is no row.
func (s *session) query(query string, args ...any) (int64, error) {
	r, err := s.send(command{Op: opQuery, SQL: query, Args: args})
	return r.Value, err
}

// block runs h in the block that begin opens. If the service retries the block, h runs again.
func (s *session) block(begin command, h handler) error {
	r, err := s.send(begin)
	for err == nil && r.Entered != "" {
		r, err = s.send(endWith(h(s)))
	}
	return err
}

// within returns a handler that runs h in a block, such as a local transaction.
func within(op operation, h handler) handler {
	return func(s *session) error { return s.block(command{Op: op}, h) }
}

// inRun returns a handler that runs h in Run, or in a method with @GlobalTransactional.
func inRun(h handler) handler {
	return func(s *session) error {
		return s.block(command{Op: opGlobal, Name: "handler", TimeoutMillis: orderTimeout.Milliseconds()}, h)
	}
}

// ignoringFailure returns a handler that runs h, and succeeds even if h fails.
func ignoringFailure(h handler) handler {
	return func(s *session) error {
		_ = h(s)
		return nil
	}
}

// executing returns a handler that runs one statement.
func executing(statement string, args ...any) handler {
	return func(s *session) error { return s.exec(statement, args...) }
}

// querying returns a handler that runs one query, and stores its result.
func querying(result *atomic.Int64, query string, args ...any) handler {
	return func(s *session) error {
		value, err := s.query(query, args...)
		result.Store(value)
		return err
	}
}

// inOrder returns a handler that runs the steps until one fails.
func inOrder(steps ...handler) handler {
	return func(s *session) error {
		for _, step := range steps {
			if err := step(s); err != nil {
				return err
			}
		}
		return nil
	}
}

func declining(*session) error { return errDeclined }

func doingNothing(*session) error { return nil }

// endWith returns the command that makes a block return err.
func endWith(err error) command {
	switch err {
	case nil:
		return command{Op: opReturn}
	case errDeclined:
		return command{Op: opDecline}
	}
	return command{Op: opRethrow}
}

// gate lets a scenario pause a handler between two steps.
type gate struct {
	reached, opened chan struct{}
	reach, open     func()
}

// newGate returns a closed gate. Defer its function open, so that an aborted attempt releases the handler.
func newGate() *gate {
	g := &gate{reached: make(chan struct{}), opened: make(chan struct{})}
	g.reach = sync.OnceFunc(func() { close(g.reached) })
	g.open = sync.OnceFunc(func() { close(g.opened) })
	return g
}

// after returns a handler that runs h, and then pauses.
func (g *gate) after(h handler) handler {
	return func(s *session) error {
		if err := h(s); err != nil {
			return err
		}
		g.reach()
		<-g.opened
		return nil
	}
}

// awaitHandler waits until a handler pauses.
func (g *gate) awaitHandler() error {
	select {
	case <-g.reached:
		return nil
	case <-time.After(orderTimeout):
		return errors.New("the handler has failed, or has not started")
	}
}
