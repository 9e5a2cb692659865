//go:build linux

package contract

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
)

// These schedules provoke the anomalies that Martin Kleppmann's Hermitage tests, under Adya's names. The table in the
// manual is the expected result.

const anomalyTable = "reads.md#anomalies"

// anomaly is a schedule over the products A and B, whose prices are 100. Each step is the number of a transaction and a
// word of hermitageSQL, with an optional price.
type anomaly struct {
	name, steps string
	occurred    func(o *outcome) bool
}

var hermitageSQL = map[string]string{
	"readA": "SELECT price FROM product WHERE id = {A}", "setA": "UPDATE product SET price = {n} WHERE id = {A}",
	"readB": "SELECT price FROM product WHERE id = {B}", "setB": "UPDATE product SET price = {n} WHERE id = {B}",
	"list":   "SELECT price FROM product WHERE shelf = {A}",
	"search": "SELECT price FROM product WHERE shelf = {A} AND price < 100",
	"insert": "INSERT INTO product (id, code, shelf, price) VALUES ({new}, {new}, {A}, {n})",
}

// outcome holds the sum of the prices that each transaction has read, its result, and the stored sum at the end.
type outcome struct {
	read   [3]int64
	errs   [3]error
	stored int64
}

func bothCommit(o *outcome) bool { return o.errs[0] == nil && o.errs[1] == nil }

var anomalies = []anomaly{
	{"G0", "0 setA 1, 1 setA 2, 1 setB 2, 0 setB 1, 0 commit, 1 commit", func(o *outcome) bool { return o.stored == 3 }},
	{"G1a", "0 setA 70, 1 readA, 0 rollback, 1 commit", func(o *outcome) bool { return o.read[1] == 70 }},
	{"G1b", "0 setA 70, 1 readA, 0 setA 40, 0 commit, 1 commit", func(o *outcome) bool { return o.read[1] == 70 }},
	{"G1c", "0 setA 70, 1 setB 70, 0 readB, 1 readA, 0 commit, 1 commit", func(o *outcome) bool { return o.read[0] == 70 && o.read[1] == 70 }},
	{"OTV", "0 setA 70, 0 setB 70, 1 setA 40, 0 commit, 2 list, 1 setB 40, 1 commit, 2 commit", func(o *outcome) bool { return o.read[2] == 110 }},
	{"PMP", "0 search, 1 insert 30, 1 commit, 0 search, 0 commit", func(o *outcome) bool { return o.read[0] == 30 }},
	{"P4", "0 readA, 1 readA, 0 setA 110, 1 setA 120, 0 commit, 1 commit", func(o *outcome) bool { return bothCommit(o) && o.read[0] == o.read[1] }},
	{"G-single", "0 readA, 1 setA 70, 1 setB 130, 1 commit, 0 readB, 0 commit", func(o *outcome) bool { return o.read[0] == 230 }},
	{"G2-item", "0 list, 1 list, 0 setA 1, 1 setB 2, 0 commit, 1 commit", func(o *outcome) bool { return bothCommit(o) && o.read[0] == o.read[1] }},
	{"G2", "0 search, 1 search, 0 insert 30, 1 insert 40, 0 commit, 1 commit", func(o *outcome) bool { return bothCommit(o) && o.read[0] == o.read[1] }},
}

// The rows of the table in the manual.
const (
	qiaoByDefault  = "Qiao"
	qiaoRepeatable = "Qiao with `RepeatableRead`"
)

// prevents reports whether the manual says that a level prevents anomalies[i].
func prevents(level string, i int) bool {
	page, err := os.ReadFile(manual + "reads.md")
	_, row, found := strings.Cut(string(page), "\n| "+level+" |")
	if !found {
		panic(fmt.Sprintf("the table of anomalies has no row for %s (%v)", level, err))
	}
	return strings.Contains(strings.Split(row, "|")[i], "✓")
}

// actor is a global transaction, or a plain one.
type actor interface {
	read(query string, args ...any) (int64, error)
	write(statement string, args ...any) error
	end(cause error) error
}

type plainTransaction struct{ *sql.Tx }

func (p plainTransaction) read(query string, args ...any) (int64, error) {
	return querySum(context.Background(), p, "" /* driver */, query, args)
}

func (p plainTransaction) write(statement string, args ...any) error {
	_, err := p.Exec(statement, args...)
	return err
}

func (p plainTransaction) end(cause error) error {
	if cause != nil {
		return errors.Join(cause, p.Rollback())
	}
	return p.Commit()
}

// provoke runs the schedule. A blocked step delays only its own transaction, and a failed step rolls it back.
func (a anomaly) provoke(r *run, begin func() actor) *outcome {
	r.addProducts(r.stockDB, 1, 2)
	var o outcome
	var actors []actor
	var previous []func() error
	for step := range strings.SplitSeq(a.steps, ", ") {
		var i, price int
		var verb string
		_, _ = fmt.Sscan(step, &i, &verb, &price) // The price is optional.
		if i == len(actors) {
			actors = append(actors, begin())
			previous = append(previous, func() error { return nil })
		}
		text := strings.NewReplacer("{A}", fmt.Sprint(r.id), "{B}", fmt.Sprint(r.id+1), "{new}", fmt.Sprint(r.id+int64(price)), "{n}", fmt.Sprint(price)).
			Replace(hermitageSQL[verb])
		tx, earlier := actors[i], previous[i]
		previous[i] = r.start(func() error {
			if err := earlier(); err != nil {
				return err
			}
			return takeStep(tx, verb, text, &o.read[i])
		})
	}
	for i, result := range previous {
		o.errs[i] = result()
	}
	if err := errors.Join(o.errs[:]...); errors.Is(err, errStuck) || !slices.Contains(o.errs[:len(actors)], nil) {
		r.must(err) // Refusing every transaction prevents nothing.
	}
	o.stored = r.value(r.stockDB.query(sumPrices, r.id))
	return &o
}

func takeStep(tx actor, verb, text string, sum *int64) (err error) {
	var value int64
	switch {
	case verb == "commit":
		return tx.end(nil)
	case verb == "rollback":
		err = errDeclined
	case strings.HasPrefix(text, "SELECT"):
		value, err = tx.read(text)
	default:
		err = tx.write(text)
	}
	if err != nil {
		return tx.end(err)
	}
	*sum += value
	return nil
}

// hermitage returns the scenarios for one row of the manual's table. An anomaly that the row allows must really occur in
// the combinations that match shows, which proves that its schedule can detect it.
func hermitage(prefix, level string, only, shows pattern, begin func(*run) actor) (scenarios []scenario) {
	for i, a := range anomalies {
		s := scenario{name: prefix + a.name, states: anomalyTable, only: only}
		prevented := prevents(level, i)
		if !prevented {
			s.only = shows
		}
		s.run = func(r *run) {
			o := a.provoke(r, func() actor { return begin(r) })
			r.expect(!prevented || !a.occurred(o), "the anomaly has occurred: %v", *o)
			if !prevented && !a.occurred(o) { // A slow step can change the schedule, so this is not final.
				r.must(fmt.Errorf("the anomaly has not occurred: %v", *o))
			}
		}
		scenarios = append(scenarios, s)
	}
	return scenarios
}

func hermitageByDefault() []scenario {
	plain := func(prefix, row, database string, level sql.IsolationLevel) []scenario {
		where := pattern{"database": {database}, "event": {noEvent}}
		return hermitage(prefix, row, where, where, func(r *run) actor {
			tx, err := r.stockDB.plain.BeginTx(r.t.Context(), &sql.TxOptions{Isolation: level})
			r.must(err)
			return plainTransaction{tx}
		})
	}
	return slices.Concat(
		hermitage("hermitage-", qiaoByDefault, pattern{}, goWithTrackedReads, func(r *run) actor { return r.begin() }),
		plain("plain-committed-", "PostgreSQL, `READ COMMITTED`", postgreSQL, sql.LevelReadCommitted),
		plain("plain-repeatable-", "PostgreSQL, `REPEATABLE READ`", postgreSQL, sql.LevelRepeatableRead),
		plain("plain-innodb-", "InnoDB, `REPEATABLE READ`", mySQL, sql.LevelRepeatableRead))
}
