package image

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/datasource/schema"
)

// hotPaths returns the calls that every UPDATE by key makes, for a table of twelve columns.
func hotPaths() map[string]func() {
	t := &schema.Table{Name: "stock", PrimaryKey: []string{"column_0"}}
	var values []any
	for i := range 6 {
		t.Columns = append(t.Columns, schema.Column{Name: fmt.Sprint("column_", 2*i), DatabaseType: "bigint(20)"},
			schema.Column{Name: fmt.Sprint("column_", 2*i+1), DatabaseType: "varchar(20)"})
		values = append(values, int64(1000+i), []byte("some text"))
	}
	was, _ := FromRow(schema.MySQL, t, t.Columns, values)
	is, _ := FromRow(schema.MySQL, t, t.Columns, values)
	is[2].Value = int64(1)
	before := Image{Rows: []Row{was}}
	after := Image{Rows: []Row{is}}
	return map[string]func(){
		"Columns":    func() { Columns(t) },
		"SelectList": func() { SelectList(schema.MySQL, "", t.Columns) },
		"FromRow":    func() { _, _ = FromRow(schema.MySQL, t, t.Columns, values) },
		"Narrow":     func() { _, _ = Narrow(t, before, after) },
		"Compared":   func() { Compared(t, before, Written(t, after)) },
		"Locks": func() {
			var l Locks
			_, _ = l.Add(t, after), l.String()
		},
	}
}

func TestHotPathsAllocateLittle(t *testing.T) {
	most := map[string]float64{"Columns": 1, "SelectList": 1, "FromRow": 13, "Narrow": 3, "Locks": 5}
	for name, f := range hotPaths() {
		assert.LessOrEqual(t, testing.AllocsPerRun(100, f), most[name], name)
	}
}

func BenchmarkHotPaths(b *testing.B) {
	for name, f := range hotPaths() {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				f()
			}
		})
	}
}
