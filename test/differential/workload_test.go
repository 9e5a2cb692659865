//go:build unix

package differential

import (
	"database/sql"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// workload holds the cases that one caller runs, on its own tables. Only the last case keeps its changes. All cases
// therefore start with the same rows, even if a version refuses some of them.
type workload struct {
	// setup creates and fills the tables, and dump reads them.
	setup, dump []Statement
	cases       []workloadCase
}

// workloadCase is a transaction with its expected results: the plain driver's answers, and the rows that the tables
// must have afterwards.
type workloadCase struct {
	Transaction
	answers, rows string
}

var fixedNames = regexp.MustCompile(`\b(src|tally)\b`)

// workloadBuilder generates a workload, and tries it on the bare driver.
type workloadBuilder struct {
	*generator
	workload
	t      *testing.T
	bare   *sql.DB
	caller int
}

func newWorkload(t *testing.T, d deployment, bare *sql.DB, caller, cases int) workload {
	stream := uint64(slices.Index(deployments, d)<<8 + caller)
	g := &generator{Rand: rand.New(rand.NewPCG(*firstSeed, stream)), database: d.database(), options: d.options, names: 100 * caller, rows: snapshot{}}
	b := &workloadBuilder{generator: g, t: t, bare: bare, caller: caller}
	initial := b.createTables(d)
	for len(b.cases) < cases {
		last := len(b.cases) == cases-1
		tx := b.transaction(d, last)
		local, err := bare.Begin()
		require.NoError(t, err)
		answers, failed := answersOf(t.Context(), local, slices.Concat(tx.Statements, b.dump))
		require.NoError(t, local.Rollback())
		if n := len(tx.Statements); failed == nil {
			c := workloadCase{tx, describeAnswers(answers[:n]), initial}
			if last {
				c.rows = describeAnswers(answers[n:])
			}
			b.cases = append(b.cases, c)
		}
	}
	return b.workload
}

// own makes a statement use the caller's copies of the fixed tables.
func (b *workloadBuilder) own(s statement) Statement {
	return Statement{fixedNames.ReplaceAllString(s.text, fmt.Sprint("${1}_", b.caller)), s.args, s.query}
}

func (b *workloadBuilder) setUp(s statement) error {
	_, err := answerOf(b.t.Context(), b.bare, b.own(s))
	if err == nil {
		b.setup = append(b.setup, b.own(s))
	}
	return err
}

// createTables creates and fills the caller's tables, and returns a description of their rows.
func (b *workloadBuilder) createTables(d deployment) string {
	parent := b.createTable(nil)
	for _, text := range slices.Concat(fixedTables, parent, b.createTable(b.tables[0])) {
		if d.limited && strings.Contains(text, "SIGNAL") {
			continue // a guard that MySQL hides can block a rollback, and with it all later cases
		}
		require.NoError(b.t, b.setUp(statement{text: text}), text)
	}
	b.dump = []Statement{b.own(statement{text: "SELECT * FROM tally", query: true})}
	for _, table := range b.tables {
		read := Statement{Text: "SELECT * FROM " + table.name, Query: true}
		b.dump = append(b.dump, read)
		for range 4 {
			s, _ := b.build(form{effect: inserts, text: "INSERT INTO {t} {values}"}, table)
			_ = b.setUp(s) // some violate constraints
			rows, err := answerOf(b.t.Context(), b.bare, read)
			require.NoError(b.t, err)
			b.rows[table.name] = rows.set()
		}
	}
	rows, err := answersOf(b.t.Context(), b.bare, b.dump)
	require.NoError(b.t, err)
	return describeAnswers(rows)
}

func (b *workloadBuilder) transaction(d deployment, commits bool) Transaction {
	tx := Transaction{Explicit: b.chance(70), Commits: commits}
	for n := 1 + b.IntN(3); len(tx.Statements) < n; {
		if s := b.statement(pick(b.generator, b.tables...)); s.form.effect != unsupported {
			tx.Statements = append(tx.Statements, b.own(s))
		}
	}
	if !tx.Explicit || b.is(sqlite) {
		return tx
	}
	tx.Isolation = pick(b.generator, sql.LevelDefault, sql.LevelReadCommitted, sql.LevelRepeatableRead, sql.LevelSerializable)
	switch spare := d.pooled == 0 && d.maxConns == 0; {
	case !commits && d.maxConns == 0 && b.chance(10): // the connection of an abandoned transaction is not freed immediately
		tx.Abandoned, tx.Commits = true, true
	case spare && tx.Isolation == sql.LevelReadCommitted && b.chance(20):
		tx.Statements = append(tx.Statements, b.own(statement{text: "SELECT n FROM tally WHERE id = 2 FOR UPDATE", query: true}))
		tx.Independent = []Statement{
			b.own(statement{text: "INSERT INTO tally VALUES (2, 0)"}), b.own(statement{text: "DELETE FROM tally WHERE id = 2"}),
		}
	}
	return tx
}

func (a Answer) set() (set rowSet) {
	for _, values := range a {
		set = append(set, cells(values))
	}
	return set.masked()
}

func describeAnswers(answers []Answer) (text string) {
	for _, answer := range answers {
		text += fmt.Sprintln(answer.set())
	}
	return asText.Replace(text)
}
