//go:build linux

package contract

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// Most scenarios are about one product, whose price and stock are 100.
const (
	loadPrice = "SELECT price FROM product WHERE id = ?"
	loadStock = "SELECT stock FROM product WHERE id = ?"
	cutPrice  = "UPDATE product SET price = price - 30 WHERE id = ?"
	takeStock = "UPDATE product SET stock = stock - 30 WHERE id = ?"
)

// An attempt at a scenario ends with one of these errors, unless it passes.
var (
	// errWrong is a result that ordinary database transactions cannot give. It is final.
	errWrong = errors.New("wrong")
	// errRefused is a step that should have succeeded. A default timeout can cause that on a busy machine, so it fails
	// the scenario only if every attempt is refused.
	errRefused = errors.New("refused")
)

// run is one attempt at a scenario.
type run struct {
	*system
	// id is the id and the shelf of a new product in both databases. The next 999 ids are reserved for the attempt too.
	id int64
	// awaitEvent returns when the combination's event has happened.
	awaitEvent func()
	// headStart is how long a command runs before start assumes that it is blocked.
	headStart time.Duration
	// repeatable makes begin ask for repeatable reads.
	repeatable bool

	background sync.WaitGroup
	cleanups   []func()
}

// abort is the panic value that ends an attempt.
type abort struct{ err error }

// attempt runs a scenario once, and rolls back the transactions that it leaves open.
func (s *system) attempt(scenario func(*run), headStart time.Duration, awaitEvent func()) (err error) {
	r := &run{system: s, id: s.lastRow.Add(1000), headStart: headStart, awaitEvent: awaitEvent}
	defer func() {
		switch value := recover().(type) {
		case nil:
		case abort:
			err = value.err
		default:
			panic(value)
		}
		r.background.Wait()
		for _, cleanup := range slices.Backward(r.cleanups) {
			cleanup()
		}
	}()
	r.addProducts(r.orderDB, 0, 1)
	r.addProducts(r.stockDB, 0, 1)
	scenario(r)
	return nil
}

// addProducts puts the products from id+from up to id+to, exclusive, on the attempt's shelf.
func (r *run) addProducts(db *database, from, to int64) {
	var rows []string
	for id := r.id + from; id < r.id+to; id++ {
		rows = append(rows, fmt.Sprintf("(%d, %d, %d)", id, id, r.id))
	}
	r.must(db.exec("INSERT INTO product (id, code, shelf) VALUES " + strings.Join(rows, ", ")))
}

// createTable creates a table that no service has used. Its only row has the product's id, and the defaults of the columns.
func (r *run) createTable(columns string) string {
	table := fmt.Sprint("fee_", r.id)
	r.must(r.stockDB.exec("CREATE TABLE " + table + " (id INT PRIMARY KEY, " + columns + ")"))
	r.must(r.stockDB.exec("INSERT INTO "+table+" (id) VALUES (?)", r.id))
	return table
}

// must ends the attempt if a step has failed. Like expect, it may be called only on the scenario's goroutine.
func (r *run) must(err error) {
	r.expect(!errors.Is(err, errStuck), "%v", err)
	if err != nil {
		panic(abort{fmt.Errorf("%w: %v", errRefused, err)})
	}
}

// mustFailWith ends the attempt unless a step has failed with the given kind of error.
func (r *run) mustFailWith(kind, err error) {
	r.expect(err != nil, "it succeeded, want the error %q", kind)
	if !errors.Is(err, kind) || errors.Is(err, errStuck) {
		r.must(fmt.Errorf("want the error %q: %w", kind, err))
	}
}

func (r *run) value(value int64, err error) int64 {
	r.must(err)
	return value
}

// expect ends the attempt with errWrong unless ok is true.
func (r *run) expect(ok bool, format string, args ...any) {
	if !ok {
		panic(abort{fmt.Errorf("%w: %s", errWrong, fmt.Sprintf(format, args...))})
	}
}

// expectStored checks the result of a query about the attempt's product, without Qiao.
func (r *run) expectStored(db *database, query string, want int64) {
	got := r.value(db.query(query, r.id))
	r.expect(got == want, "the database has %d, want %d: %s", got, want, query)
}

// expectRead checks the result that a service has got from a query.
func (r *run) expectRead(got int64, allowed ...int64) {
	r.expect(slices.Contains(allowed, got), "the query returned %d, want one of %d", got, allowed)
}

// start runs work in the background, and returns when it has ended or seems to be blocked. No public interface shows
// that a statement is waiting. If work is only slow, the scenario gets another schedule, which must be correct too.
func (r *run) start(work func() error) (result func() error) {
	var err error
	ended := make(chan struct{})
	r.background.Go(func() {
		defer close(ended)
		err = work()
	})
	result = func() error {
		<-ended
		return err
	}
	for wait := r.headStart; wait > 0; wait = r.headStart - time.Since(*r.lastCommand.Load()) {
		select {
		case <-ended:
			return result
		case <-time.After(wait):
		}
	}
	return result
}

// loadAndSave returns a handler that adds to a column of the product as an ORM does.
func (r *run) loadAndSave(column string, amount int64) handler {
	return subtractBySaving("product", column, "id", r.id, -amount)
}

// newRequest returns a request that is in no global transaction yet.
func (r *run) newRequest() *request { return r.newRequestTo(r.initiator) }

func (r *run) newRequestTo(caller *process) *request {
	request, err := r.sendRequest(caller)
	r.must(err)
	r.cleanups = append(r.cleanups, request.close)
	return request
}

// transaction is a request that is inside of Run, or of a method with @GlobalTransactional.
type transaction struct {
	*request
	run   *run
	xid   string
	ended bool
}

func (r *run) begin() *transaction { return r.beginAt(r.initiator, longTimeout) }

func (r *run) beginAt(caller *process, timeout time.Duration) *transaction {
	return r.beginWith(caller, command{Op: opGlobal, Name: fmt.Sprint("scenario-", r.id), TimeoutMillis: timeout.Milliseconds(), Repeatable: r.repeatable})
}

func (r *run) beginWith(caller *process, begin command) *transaction {
	request := r.newRequestTo(caller)
	r.must(request.do(begin))
	tx := &transaction{request: request, run: r, xid: request.xid}
	r.cleanups = append(r.cleanups, func() {
		if !tx.ended {
			_ = tx.do(endWith(errDeclined)) // the attempt already has its result
		}
	})
	return tx
}

// end lets the transaction's function return cause, and returns the result of Run. After an error, it also waits for
// the rollback.
func (tx *transaction) end(cause error) error {
	tx.ended = true
	err := tx.do(endWith(cause))
	if err == nil {
		return nil
	}
	return errors.Join(cause, err, tx.system.awaitEnd(tx.xid))
}

func (tx *transaction) commit() { tx.run.must(tx.end(nil)) }

func (tx *transaction) rollBack() { tx.run.mustFailWith(errDeclined, tx.end(errDeclined)) }

// ifCommitted returns amount if result is that of a committed transaction, and else 0.
func ifCommitted(result error, amount int64) int64 {
	if result != nil {
		return 0
	}
	return amount
}
