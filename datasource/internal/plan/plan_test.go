package plan_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/mysql"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/postgres"
	"github.com/qiao-tx/qiao/datasource/internal/dialect/sqlite"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
	_ "github.com/qiao-tx/qiao/datasource/sqlparse/tidb"
)

// TestTranscripts plans the statements in testdata for each database, and compares the plans with the expected output.
// The flag -rewrite updates the files. Each case has the command "plan [on=(DATABASE, …)] [args=(INTEGER, …)]
// [locks-only]". The tables are defined in relations.
func TestTranscripts(t *testing.T) {
	my, err := mysql.New(sqlparse.MySQL)
	require.NoError(t, err)
	dialects := map[string]dialect.Syntax{"mysql": my, "postgres": postgres.New(), "postgres18": postgres18{postgres.New()}, "sqlite": sqlite.New()}
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			on := []string{"mysql", "postgres", "sqlite"}
			var numbers []int
			d.MaybeScanArgs(t, "on", &on)
			d.MaybeScanArgs(t, "args", &numbers)
			var out strings.Builder
			for _, name := range on {
				in := plan.Input{Dialect: dialects[name], LocksOnly: d.HasArg("locks-only")}
				query := d.Input
				for i, n := range numbers {
					in.Args, query = append(in.Args, int64(n)), strings.Replace(query, "?", in.Dialect.ID().Placeholder(i+1), 1)
				}
				text, err := describe(in, query)
				if err != nil {
					text = "refused: " + err.Error()
				}
				fmt.Fprintf(&out, "%s: %s\n", name, text)
			}
			return out.String()
		})
	})
}

type postgres18 struct{ dialect.Syntax }

func (d postgres18) Capabilities() dialect.Capabilities {
	caps := d.Syntax.Capabilities()
	caps.MergeReturns, caps.ReturnsOld = true, true
	return caps
}

func describe(in plan.Input, query string) (_ string, err error) {
	in.Statement, err = in.Dialect.Parse(query, 0)
	if err != nil {
		return "", err
	}
	all := relations(in.Dialect.ID())
	names := plan.Names(in.Statement)
	if slices.Contains(names, plan.Name{Table: "shelf"}) {
		names = append(names, plan.Name{Table: "stock"})
	}
	for _, name := range names {
		r := all[name.Table]
		r.Name = name
		in.Relations = append(in.Relations, r)
	}
	p, err := plan.New(in)
	if err != nil {
		return "", err
	}
	stages, _, err := p.Outline()
	text := strings.Join(stages, ", then ")
	for _, target := range p.Targets {
		text += " " + target.Table.Name
	}
	if err != nil {
		return text, err
	}
	if rows := p.KnownRows(); len(rows.Rows) > 0 {
		var locks image.Locks
		err = locks.Add(p.Targets[0].Table, rows)
		text += "; locks " + locks.String()
	}
	return text, err
}

func relations(d schema.Dialect) map[string]plan.Relation {
	all := map[string]plan.Relation{"scratch": {Temporary: true}}
	table := func(name string, keyColumns int, columns ...string) *schema.Table {
		t := &schema.Table{Name: name, PrimaryKey: columns[:keyColumns], Unique: make([]schema.UniqueKey, min(keyColumns, 1))}
		for i, name := range columns {
			c := schema.Column{Name: name, DatabaseType: "bigint", JDBCType: schema.JDBCBigInt, AutoIncrement: name == "id"}
			if d == schema.PostgreSQL {
				c.DatabaseType, c.Cast = "int8", "bigint"
			}
			t.Columns = append(t.Columns, c)
			if i < keyColumns {
				t.Unique[0].Columns = append(t.Unique[0].Columns, schema.UniqueColumn{Name: name})
			}
		}
		all[name] = plan.Relation{Table: t}
		return t
	}
	table("stock", 1, "id", "n")
	table("line", 2, "sale", "item", "amount")
	table("paid", 0, "amount")
	table("link", 2, "a", "b").KeyIndex = "ab"
	table("doc", 1, "code", "n").Defaults = map[string]string{"code": "uuid_short()"}
	table("sale", 1, "id", "total").References = []schema.Reference{
		{Table: "line", Columns: []string{"sale"}, To: []string{"id"}, OnDelete: schema.Cascade},
	}
	audited := table("audited", 1, "id", "n")
	audited.Hazards = []schema.Hazard{{Update: true, Reason: "a trigger", Remedy: "vouch for it"}}
	audited.References = []schema.Reference{{Table: "line", Columns: []string{"item"}, To: []string{"id"}}}
	view, _, _ := sqlparse.ReadView(schema.PostgreSQL, "SELECT id AS item, n AS amount FROM stock")
	all["shelf"] = plan.Relation{Err: meta.ErrNotATable, View: &view}
	return all
}
