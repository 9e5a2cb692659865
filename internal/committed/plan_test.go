package committed

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	"github.com/qiao-tx/qiao/datasource/undo"
	"github.com/qiao-tx/qiao/protocol/ext"
)

// These tests need no database. TestUndecided in test/schedules compares the results with those of plain transactions.

func intColumn(name string) schema.Column {
	return schema.Column{Name: name, JDBCType: 4, DatabaseType: "int", Cast: "integer", Nullable: name != "id"}
}

var orders = &schema.Table{
	Name: "orders", PrimaryKey: []string{"id"}, Columns: []schema.Column{intColumn("id"), intColumn("usr"), intColumn("total"), intColumn("note")},
	Unique:  []schema.UniqueKey{{Name: "PRIMARY", Columns: []schema.UniqueColumn{{Name: "id"}}}},
	Parents: []schema.Reference{{Table: "orders", Columns: []string{"note"}, To: []string{"id"}}},
}

var catalog = Catalog{
	Relation: func(_, name string) (Relation, error) {
		switch name {
		case "orders":
			return Relation{Kind: Table, Name: name, Table: orders}, nil
		case "large":
			return Relation{Kind: View, Query: "SELECT id, usr FROM orders WHERE total > 100"}, nil
		}
		return Relation{}, nil
	},
	Function: func(sqlparse.Call) (Function, error) { return Function{Repeatable: true}, nil },
	Implicit: func(string) ([]sqlparse.Call, error) { return nil, nil },
}

func noOwnChanges(*schema.Table) []BranchChange { return nil }
func noDatabase(Query, bool) ([]int64, bool)    { return nil, false }

// raisedTotal returns an undecided change of order 2, which belongs to user 1, from a total of 20 to 30.
func raisedTotal(t require.TestingT) Changes {
	imageWith := func(total int64) image.Image {
		return image.Image{Table: "orders", Rows: []image.Row{{
			{Name: "id", Key: true, Value: int64(2)}, {Name: "usr", Value: int64(1)}, {Name: "total", Value: total}, {Name: "note"},
		}}}
	}
	changes, ok := ChangesOf(orders, undo.Entry{Before: imageWith(20), After: imageWith(30)})
	require.True(t, ok)
	return Changes{orders: {{Change: &changes[0], Branch: &Branch{XID: "a", State: ext.WriterOpen}}}}
}

func TestWhichStatementsAChangeMattersTo(t *testing.T) {
	for text, matters := range map[string]bool{
		"SELECT sum(total) FROM orders":                                      true,
		"SELECT sum(total) FROM orders WHERE usr = 1 AND note IS NULL":       true,
		"SELECT sum(total) FROM orders WHERE usr IN (2, 3)":                  false,
		"SELECT count(*) FROM orders WHERE usr = 1":                          false,
		"SELECT id FROM orders WHERE total = 20":                             true,
		"SELECT id FROM orders WHERE total BETWEEN 21 AND 29":                false,
		"SELECT id FROM orders WHERE total + 1 = 7":                          true, // Only the database could tell.
		"SELECT * FROM (SELECT * FROM orders) o WHERE o.usr = 2":             false,
		"SELECT id FROM large":                                               false,
		"SELECT 1 UNION SELECT total FROM orders":                            true,
		"SELECT o.total FROM orders a LEFT JOIN orders o ON o.id = a.note":   true,
		"UPDATE orders SET note = 1 WHERE total = 20":                        true,
		"UPDATE orders SET note = 1 WHERE total = 30":                        false, // The row's lock makes it wait.
		"INSERT INTO archive SELECT total FROM orders WHERE usr = 1":         true,
		"WITH c AS (SELECT total FROM orders WHERE usr = 2) SELECT 1 FROM c": false,
	} {
		tree, err := sqlparse.TreeOf(schema.PostgreSQL, 0, text)
		require.NoError(t, err, text)
		p, err := Analyze(Statement{Dialect: schema.PostgreSQL, Tree: tree}, catalog)
		require.NoError(t, err, text)
		assert.Equal(t, matters, len(p.Test(raisedTotal(t), noOwnChanges, noDatabase).Changes()) > 0, text)
	}
}

func TestAFilterExcludesOnlyInsertsThatCannotMatter(t *testing.T) {
	row := raisedTotal(t)[orders][0].After
	inserted := FilterOfRows(orders, []image.Row{row})
	assert.Equal(t, ext.ValueFilter{Columns: 0x36ddc5d2, Values: 0x1000040000000100}, inserted, "all releases must agree")
	assert.Zero(t, FilterOfRows(orders, []image.Row{row[:3]}), "an image lacks a column")
	for text, excluded := range map[string]bool{
		"SELECT * FROM orders WHERE usr = 1":                                       false,
		"SELECT * FROM orders WHERE usr = 2":                                       true,
		"SELECT * FROM orders WHERE usr IN (1, 2)":                                 false,
		"SELECT * FROM orders WHERE usr = 2 OR total = 30":                         false,
		"SELECT * FROM orders WHERE usr < 2":                                       false,
		"SELECT * FROM orders WHERE note = 1":                                      true,
		"SELECT * FROM large WHERE usr = 2":                                        true,
		"SELECT (SELECT max(total) FROM orders) FROM orders WHERE usr = 2":         false,
		"SELECT * FROM orders WHERE usr = 2 UNION SELECT * FROM orders WHERE id=2": false,
		"SELECT * FROM orders a LEFT JOIN orders b ON a.usr = 2 AND b.usr = 2":     false,
	} {
		tree, err := sqlparse.TreeOf(schema.PostgreSQL, 0, text)
		require.NoError(t, err, text)
		p, err := Analyze(Statement{Dialect: schema.PostgreSQL, Tree: tree}, catalog)
		require.NoError(t, err, text)
		wanted, _ := p.Filter(orders)
		assert.Equal(t, excluded, inserted.Excludes(wanted), text)
	}
}

func TestVerdicts(t *testing.T) {
	branch := func(id int64, state ext.WriterState, record Record) *Branch {
		return &Branch{XID: "a", ID: id, State: state, Record: record}
	}
	a := []string{"a"}
	for name, c := range map[string]struct {
		branches      []*Branch
		run, snapshot Verdict
	}{
		"not yet visible": {[]*Branch{branch(1, ext.WriterOpen, Missing)}, Verdict{}, Verdict{}},
		"open":            {[]*Branch{branch(1, ext.WriterOpen, Relevant)}, Verdict{Awaited: a, TakenBack: a}, Verdict{Awaited: a, TakenBack: a}},
		"committed":       {[]*Branch{branch(1, ext.WriterCommitted, Relevant)}, Verdict{}, Verdict{}},
		"undone unread":   {[]*Branch{branch(1, ext.WriterUndone, Missing)}, Verdict{Spoiled: true}, Verdict{}},
		"undone":          {[]*Branch{branch(1, ext.WriterUndone, Relevant)}, Verdict{Spoiled: true, Undone: true}, Verdict{Spoiled: true, Undone: true, TakenBack: a}},
		"half of a commit": {
			[]*Branch{branch(1, ext.WriterCommitted, Relevant), branch(2, ext.WriterCommitted, Missing)},
			Verdict{Spoiled: true}, Verdict{Spoiled: true, InDoubt: true, TakenBack: a},
		},
	} {
		assert.Equal(t, c.run, JudgeRun(c.branches), name)
		assert.Equal(t, c.snapshot, JudgeSnapshot(c.branches), name)
	}
}

// analyzeFully takes any text through every step, none of which may panic.
func analyzeFully(t require.TestingT, text string) {
	for _, d := range []schema.Dialect{schema.MySQL, schema.PostgreSQL, schema.SQLite} {
		tree, err := sqlparse.TreeOf(d, 0, text)
		if err != nil {
			continue
		}
		p, err := Analyze(Statement{d, tree, []any{int64(1)}}, catalog)
		require.NoError(t, err)
		changes := raisedTotal(t)
		matches := p.Test(changes, noOwnChanges, noDatabase)
		p.WithoutHeldRows(matches, nil)
		p.NoteLastRow(1, changes[orders][0].After)
		overrides, err := OverridesOf(matches, changes, []string{"a"}, Overlay{})
		if err == nil {
			_, err = p.Rewrite(overrides)
		}
		if err != nil {
			require.ErrorIs(t, err, ErrCannotRewrite)
		}
		require.NoError(t, p.AddConstraints(Failure{}, noOwnChanges))
		p.Test(changes, noOwnChanges, noDatabase)
	}
}

var samples = []string{
	"SELECT count ( * ) FROM orders WHERE usr = ? AND note IS NULL",
	"SELECT usr , max ( total ) AS m FROM orders o GROUP BY usr HAVING sum ( total ) > 1 ORDER BY usr DESC LIMIT 3 OFFSET $1",
	"WITH RECURSIVE c ( id ) AS ( SELECT id FROM large UNION ALL SELECT o . * FROM c LEFT JOIN orders o USING ( id ) ) TABLE c",
	"SELECT * FROM orders a , LATERAL ( SELECT total FROM orders WHERE id IN ( a . note , 2 ) ) b FOR UPDATE OF a SKIP LOCKED",
	"SELECT id FROM orders o WHERE ( MATCH ( note , o . usr ) AGAINST ( ? IN BOOLEAN MODE ) ) AND total > 1",
	"UPDATE orders SET note = ( SELECT 1 ) , total = total + 1 FROM large WHERE total BETWEEN 1 AND 30 RETURNING *",
	"INSERT INTO orders ( id , note ) VALUES ( 1 , ? ) , ( 2 , DEFAULT ) ON DUPLICATE KEY UPDATE note = VALUES ( note )",
	"DELETE FROM orders USING large WHERE NOT EXISTS ( SELECT 1 FROM orders ) ORDER BY id LIMIT 1",
	"MERGE INTO orders USING large ON true WHEN MATCHED THEN UPDATE SET note = 1 WHEN NOT MATCHED THEN INSERT VALUES ( 1 )",
}

func TestDamagedStatementsAreAnalyzedWithoutAPanic(t *testing.T) {
	vocabulary := strings.Fields(strings.Join(samples, " "))
	rapid.Check(t, func(t *rapid.T) {
		for _, sample := range samples {
			words := strings.Fields(sample)
			for range rapid.IntRange(0, 3).Draw(t, "edits") {
				words[rapid.IntRange(0, len(words)-1).Draw(t, "place")] = rapid.OneOf(rapid.Just(""), rapid.SampledFrom(vocabulary)).Draw(t, "word")
			}
			analyzeFully(t, strings.Join(words, " "))
		}
	})
}

func FuzzAnalyze(f *testing.F) {
	for _, sample := range samples {
		f.Add(sample)
	}
	f.Fuzz(func(t *testing.T, text string) { analyzeFully(t, text) })
}
