//go:build linux

package contract

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/tm"
)

// request is a customer's request that the caller is handling. The methods of its session run in the caller, on the
// order database. call, read and write run in the callee, on the stock database.
type request struct {
	*session
	system *system
	done   chan struct{}
	// repeatable makes transact ask for repeatable reads.
	repeatable bool
}

// sendRequest sends a request to a caller, and returns when its handler has started. The handler runs until close.
func (s *system) sendRequest(caller *process) (*request, error) {
	r := &request{system: s, done: make(chan struct{})}
	started := make(chan *session, 1)
	id := s.register(func(session *session) error {
		started <- session
		<-r.done
		return nil
	})
	failed := make(chan error, 1)
	go func() {
		failed <- httpStub(http.DefaultClient, urlOf(overHTTP, caller.config.Address))(s.t.Context(), id)
	}()
	select {
	case r.session = <-started:
		return r, nil
	case err := <-failed:
		return nil, fmt.Errorf("the caller did not handle the request: %v", err)
	}
}

func (r *request) close() { close(r.done) }

// callOnce makes one call. It returns the error that the caller's code gets, and how often h has started.
func (r *request) callOnce(url string, h handler) (runs int64, err error) {
	var started atomic.Int64
	var handlerErr atomic.Pointer[error]
	err = r.do(command{Op: opCall, URL: url, ID: r.system.register(func(s *session) error {
		started.Add(1)
		err := h(s)
		handlerErr.Store(&err)
		return err
	})})
	if cause := handlerErr.Load(); err != nil && cause != nil && *cause != nil {
		err = fmt.Errorf("the callee failed: %w", *cause) // not every transport keeps the text
	}
	return started.Load(), err
}

// callForged is like callOnce, for a stranger who sets the transaction's headers by hand.
func (r *request) callForged(x, branchType string, h handler) (runs int64, err error) {
	err = r.block(command{Op: opForge, XID: x, BranchType: branchType}, func(*session) (err error) {
		runs, err = r.callOnce(r.system.replicaURL(0), h)
		return err
	})
	return runs, err
}

// callOverLimit makes a call that the callee's rate limit rejects.
func (r *request) callOverLimit() error {
	return r.do(command{Op: opCall, URL: r.system.anyReplica(), ID: overLimit})
}

// callAt runs h exactly once in the callee, or fails. It repeats a call that has reached no handler, so that a gap in a
// transport fails only the scenarios about calls, and does not hide the results of all others.
func (r *request) callAt(url string, h handler) error {
	if r.system.rejecting.Load() {
		_ = r.callOverLimit() // the application tries again below
	}
	const attempts = 30
	runs, err := r.callOnce(url, h)
	for attempt := 1; runs == 0 && attempt < attempts; attempt++ {
		runs, err = r.callOnce(url, h)
	}
	if runs != 1 {
		return errors.Join(fmt.Errorf("the handler ran %d times", runs), err)
	}
	return err
}

func (r *request) call(h handler) error { return r.callAt(r.system.anyReplica(), h) }

// calling returns a handler for the caller, such as a try or a task, that runs h in the callee.
func (s *system) calling(h handler) handler {
	return func(caller *session) error { return (&request{session: caller, system: s}).call(h) }
}

func (r *request) write(statement string, args ...any) error {
	return r.call(r.system.writing(executing(statement, args...)))
}

func (r *request) read(query string, args ...any) (int64, error) {
	var result atomic.Int64
	err := r.call(r.system.reading(querying(&result, query, args...)))
	return result.Load(), err
}

// transact runs fn in a global transaction, and returns when that has ended. Go repeats it with Options.Retries. Java
// has no such option, so the test repeats it as a Java application would.
func (r *request) transact(name string, retries int, fn func() error) error {
	var xids []string
	var fnErr error
	attempt := func(s *session) error {
		xids = append(xids, s.xid)
		fnErr = fn()
		return fnErr
	}
	begin := command{Op: opGlobal, Name: name, TimeoutMillis: orderTimeout.Milliseconds(), Retries: retries, Repeatable: r.repeatable}
	err := r.block(begin, attempt)
	for ; r.system.caller == inJava && retries > 0; retries-- {
		if !errors.Is(fnErr, tm.ErrLockConflict) && !errors.Is(err, tm.ErrMismatch) {
			break
		}
		fnErr = nil
		err = r.block(begin, attempt)
	}
	if err == nil {
		xids = xids[:len(xids)-1] // a commit changes no more rows
	}
	for _, x := range xids {
		err = errors.Join(err, r.system.awaitEnd(x))
	}
	return err
}

// errStuck means that a transaction needs an operator, or does not end.
var errStuck = errors.New("the transaction is stuck")

// awaitEnd waits until every branch of a transaction has carried out its decision.
func (s *system) awaitEnd(x string) error {
	if s.seataDB != nil {
		return eventually(func() error { return s.checkEndInSeata(x) })
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	var status protocol.GlobalStatus
	err := eventually(func() (err error) {
		status, err = s.observer.Wait(ctx, x)
		return err
	})
	switch status {
	case protocol.StatusCommitted, protocol.StatusRollbacked, protocol.StatusTimeoutRollbacked, protocol.StatusFinished:
		return nil
	}
	return errors.Join(fmt.Errorf("%w: %s is %s", errStuck, x, status), err)
}

// checkEndInSeata looks at Seata's tables, because its server reports a rollback as running long after the last branch.
func (s *system) checkEndInSeata(x string) error {
	const unfinished = "SELECT count(*) FROM global_table WHERE xid = ? AND status = ? UNION ALL SELECT count(*) FROM branch_table WHERE xid = ?"
	n, err := s.seataDB.query(unfinished, x, protocol.StatusBegin, x)
	if n > 0 {
		return fmt.Errorf("%w: %s is undecided, or still has branches", errStuck, x)
	}
	return err
}
