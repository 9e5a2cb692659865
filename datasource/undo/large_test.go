package undo

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// BenchmarkLargeRecord writes and reads the record of an UPDATE of many rows.
func BenchmarkLargeRecord(b *testing.B) {
	const rows = 20_000
	e := Entry{Kind: sqlparse.Update, Table: "`large`", Before: image.Image{Table: "large"}, After: image.Image{Table: "large"}}
	for i := range int32(rows) {
		id := image.Field{Name: "id", Type: 4, Key: true, Value: i}
		n := image.Field{Name: "n", Type: 4, Value: i / 7}
		e.Before.Rows = append(e.Before.Rows, image.Row{id, n})
		n.Value = i/7 + 1
		e.After.Rows = append(e.After.Rows, image.Row{id, n,
			{Name: "note", Type: 12, Value: "a note of some length, as rows have them"},
			{Name: "price", Type: 3, Value: image.Decimal(fmt.Sprintf("%d.50", i))},
			{Name: "total", Type: -5, Value: int64(i)}})
	}
	codec := Codec{Dialect: schema.MySQL}
	record := Record{XID: "127.0.0.1:8091:1", BranchID: 2, Entries: []Entry{e}}
	content, err := codec.Encode(record)
	require.NoError(b, err)
	perRow := func(b *testing.B) { b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/rows, "ns/row") }
	b.Run("Encode", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_, err := codec.Encode(record)
			require.NoError(b, err)
		}
		perRow(b)
	})
	b.Run("Decode", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			_, err := codec.Decode(content)
			require.NoError(b, err)
		}
		perRow(b)
	})
}

// BenchmarkSmallRecord writes the record of an UPDATE of one row, as most commits do.
func BenchmarkSmallRecord(b *testing.B) {
	table := &schema.Table{Name: "stock", PrimaryKey: []string{"id"}, Columns: []schema.Column{
		{Name: "id", DatabaseType: "bigint"}, {Name: "n", DatabaseType: "int"}, {Name: "note", DatabaseType: "varchar(20)"}}}
	rows := func(n int32) image.Image {
		return image.Image{Table: "stock", Rows: []image.Row{{
			{Name: "id", Type: -5, Key: true, Value: int64(4711)}, {Name: "n", Type: 4, Value: n}, {Name: "note", Type: 12, Value: "a note"}}}}
	}
	before, after := rows(1000), rows(999)
	b.ReportAllocs()
	for b.Loop() {
		e, err := NewEntry(schema.MySQL, table, sqlparse.Update, before, after)
		if err != nil {
			b.Fatal(err)
		}
		_, err = Codec{Dialect: schema.MySQL}.Encode(Record{XID: "127.0.0.1:8091:1", BranchID: 2, Entries: []Entry{e}})
		if err != nil {
			b.Fatal(err)
		}
	}
}
