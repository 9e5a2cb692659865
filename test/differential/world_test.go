package differential

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

// side is a connection of the plain driver to the subject or the twin.
type side struct {
	*sql.Conn
	readers map[string]*sql.Stmt // prepared, because MySQL's text protocol rounds floats
}

func (s side) exec(text string, args ...any) error {
	_, err := s.ExecContext(context.Background(), text, args...)
	return err
}

// world holds the two databases, with the schema that one seed generates. Statements run on the subject through AT, and
// on the twin through the plain driver.
type world struct {
	*generator
	t     *testing.T
	seed  uint64
	stats *statistics

	coordinator coordinator
	at          *sql.DB // the subject through AT
	bare        side    // the twin, with the same options
	// subject and twin are connections of the databases' owner. They use no DSN options, because an option could hide a
	// difference.
	subject, twin side
	// other is the coordinator of a second process that uses the subject, and that only performs rollbacks.
	other        coordinator
	otherOptions string

	recent   []statement // repeated now and then, to exercise AT's caches
	prepared map[string]*sql.Stmt
	ddl      []string
	trace    []any // of the current case
}

func newWorld(t *testing.T, d database, seed uint64, subjectDSN, twinDSN string, stats *statistics) *world {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, uint64(d.product))), database: d}
	w := &world{generator: g, t: t, seed: seed, stats: stats, prepared: map[string]*sql.Stmt{}}
	w.coordinator.contend(t, seed, &stats.locks)
	w.subject, w.twin = w.open(subjectDSN), w.open(twinDSN)
	if g.is(postgres) && g.chance(50) {
		subjectDSN = w.createTenancy(subjectDSN)
	}
	g.options, w.otherOptions = g.newOptions(), g.newOptions()
	w.bare = w.open(testenv.WithParameters(twinDSN, g.options))
	t.Cleanup(func() {
		_ = w.bare.exec("ROLLBACK") // a failed case may have left a transaction
		w.apply(g.dropSchema())
		w.must(w.subject.exec("DELETE FROM undo_log"))
	})
	w.apply(g.createTable(nil))
	for range 1 + g.IntN(2) {
		w.apply(g.createTable(pick(g, append([]*table{nil, g.tables[len(g.tables)-1]}, g.tables...)...)))
	}
	var err error
	const lockWait = time.Minute // long enough for a refused attempt to be retried on a busy machine
	w.at, err = datasource.Open(t.Context(), &w.coordinator, datasource.Config{Driver: d.driver, DSN: testenv.WithParameters(subjectDSN, g.options), LockWait: lockWait})
	w.must(err)
	t.Cleanup(func() { w.must(w.at.Close()) })
	other, err := datasource.Open(t.Context(), &w.other, datasource.Config{Driver: d.driver, DSN: testenv.WithParameters(subjectDSN, w.otherOptions)})
	w.must(err)
	t.Cleanup(func() { w.must(other.Close()) })
	w.rows = w.read(w.subject)
	for _, table := range g.tables {
		w.fill(table)
	}
	return w
}

func (w *world) open(dsn string) side {
	db, err := sql.Open(w.driver, dsn)
	w.must(err)
	conn, err := db.Conn(context.Background())
	w.must(err)
	w.t.Cleanup(func() { w.must(errors.Join(conn.Close(), db.Close())) })
	return side{conn, map[string]*sql.Stmt{}}
}

// apply runs DDL on both databases, bypassing AT.
func (w *world) apply(ddl []string) {
	for _, text := range ddl {
		w.ddl = append(w.ddl, text+";")
		w.must(errors.Join(w.subject.exec(text), w.twin.exec(text)))
	}
}

func (w *world) migrate(t *table) {
	retyped := w.retyped
	ddl := w.migration(t)
	w.log("-- another connection: " + strings.Join(ddl, "; "))
	w.apply(ddl)
	w.stats.migrations++
	if w.is(postgres) && w.retyped != retyped {
		w.recent = nil // these statements would fail, because pgx has cached their old types
	}
}

// fill inserts more rows into both databases, outside of global transactions. Some of the inserts violate constraints,
// and are skipped.
func (w *world) fill(t *table) {
	for range 4 {
		s, _ := w.build(form{effect: inserts, text: "INSERT INTO {t} {values}"}, t)
		if w.subject.exec(s.text, s.args...) == nil {
			w.must(w.twin.exec(s.text, s.args...))
		}
	}
	w.rows = w.read(w.subject)
}

// nextStatement returns a statement, most often for the given table.
func (w *world) nextStatement(t *table) statement {
	if len(w.recent) > 0 && w.chance(15) {
		return pick(w.generator, w.recent[max(0, len(w.recent)-8):]...)
	}
	if w.chance(30) {
		t = pick(w.generator, w.tables...)
	}
	s := w.statement(t)
	if !strings.Contains(s.text, " AS version") {
		w.recent = append(w.recent, s)
	}
	return s
}

func (w *world) read(s side) snapshot {
	tables := snapshot{"tally": nil}
	for _, t := range w.tables {
		tables[t.name] = nil
	}
	for name := range tables {
		query := fmt.Sprintf("SELECT * FROM %s /* %d */", name, w.version)
		if s.readers[query] == nil {
			for text, reader := range s.readers { // OceanBase allows a session 50 prepared statements
				if strings.HasPrefix(text, "SELECT * FROM "+name+" ") {
					w.must(reader.Close())
					delete(s.readers, text)
				}
			}
			reader, err := s.PrepareContext(context.Background(), query)
			w.must(err)
			s.readers[query] = reader
		}
		rows, err := s.readers[query].Query()
		w.must(err)
		_, tables[name], err = readRows(rows)
		w.must(err)
	}
	return tables
}

// session is a *sql.DB, a *sql.Tx or a side.
type session interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
}

// prepare returns a prepared statement for text. It keeps AT's prepared statements, so that they are reused across
// transactions and migrations.
func (w *world) prepare(ctx context.Context, on session, text string) (stmt *sql.Stmt, err error) {
	if twin, ok := on.(side); ok {
		return twin.PrepareContext(ctx, text)
	}
	tx, inTx := on.(*sql.Tx)
	stmt = w.prepared[text]
	switch {
	case inTx && stmt == nil:
		return tx.PrepareContext(ctx, text)
	case inTx:
		return tx.StmtContext(ctx, stmt), nil
	case stmt == nil:
		if !strings.Contains(text, "FOR UPDATE") { // on SQLite, FOR UPDATE is accepted only in a global transaction
			ctx = context.Background()
		}
		stmt, err = w.at.PrepareContext(ctx, text)
		w.prepared[text] = stmt
	}
	return stmt, err
}

// run executes the statement and describes its result.
func (w *world) run(ctx context.Context, on session, s statement) (string, error) {
	exec := func() (sql.Result, error) { return on.ExecContext(ctx, s.text, s.args...) }
	query := func() (*sql.Rows, error) { return on.QueryContext(ctx, s.text, s.args...) }
	if s.prepared {
		stmt, err := w.prepare(ctx, on, s.text)
		if err != nil {
			return "", err
		}
		if _, isTwin := on.(side); isTwin {
			defer stmt.Close()
		}
		exec = func() (sql.Result, error) { return stmt.ExecContext(ctx, s.args...) }
		query = func() (*sql.Rows, error) { return stmt.QueryContext(ctx, s.args...) }
	}
	if s.query {
		rows, err := query()
		if err != nil {
			return "", err
		}
		columns, set, err := readRows(rows)
		if len(set) == 0 && s.form.effect == deletes && w.is(mariaDB) {
			columns = nil // MariaDB returns no column names if its optimizer sees that no row can match
		}
		return fmt.Sprint(columns, set.masked()), err
	}
	result, err := exec()
	if err != nil {
		return "", err
	}
	n, err := result.RowsAffected()
	if err != nil || n == 0 || !s.insertID {
		return fmt.Sprint(n, " rows"), err
	}
	id, err := result.LastInsertId()
	return fmt.Sprint(n, " rows, id ", mask(fmt.Sprint(id))), err
}

func (w *world) log(line any) { w.trace = append(w.trace, line) }

func (w *world) must(err error) {
	if err != nil {
		w.t.Helper()
		w.fail("%v", err)
	}
}

func (w *world) expect(want, got snapshot, otherwise string) {
	if !want.equal(got) {
		w.t.Helper()
		w.fail("%s\nmissing:\n%sunexpected:\n%s", otherwise, want.without(got), got.without(want))
	}
}

func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	var trace strings.Builder
	for _, line := range w.trace {
		fmt.Fprintln(&trace, " ", line)
	}
	w.t.Fatalf("seed %d: %s\ncase:\n%sschema: %s\n  %s\nrows before the case:\n%srepeat with:\n"+
		"  QIAO_INTEGRATION=1 go test ./test/differential -run '/^%s$' -seed %[1]d -per-schema %[8]d -cases 1",
		w.seed, fmt.Sprintf(format, args...), &trace, w.options+", other process: "+w.otherOptions,
		strings.Join(w.ddl, "\n  "), w.rows, w.name, *perSchema)
}
