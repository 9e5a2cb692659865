package undo

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// GoOnly must keep Java from rolling back an entry with a feature that Java does not support. The supported types and
// values are tested against Java itself, in test/javaclient.
func TestWhatJavaDoesNotKnowIsKeptFromIt(t *testing.T) {
	for name, change := range map[string]func(*schema.Table, *Entry){
		"a new type": func(t *schema.Table, _ *Entry) { t.Columns[0].DatabaseType = "int16" },
		"policies":   func(t *schema.Table, _ *Entry) { t.Policies = true },
		"a stamp":    func(t *schema.Table, _ *Entry) { t.Columns[0].Stamped = true },
		"settings":   func(_ *schema.Table, e *Entry) { e.Settings = map[string]string{"app.tenant": "north"} },
		"a role":     func(_ *schema.Table, e *Entry) { e.Session = map[string]string{"role": "clerk"} },
		"a counter":  func(_ *schema.Table, e *Entry) { e.Extension = Debit },
	} {
		c := Codec{Dialect: schema.PostgreSQL}
		table := &schema.Table{Name: "t", PrimaryKey: []string{"id"}, Columns: []schema.Column{{Name: "id", DatabaseType: "int4"}}}
		e := Entry{Kind: sqlparse.Delete, Before: image.Image{Rows: []image.Row{{{Name: "id", Key: true, Value: int32(1)}}}}}
		require.False(t, c.GoOnly("db", table, e))
		change(table, &e)
		assert.True(t, c.GoOnly("db", table, e), name)
	}
}

func TestARecordForGoAloneIsReadAsAPlainOne(t *testing.T) {
	text := Record{Entries: []Entry{{}, {GoOnly: true}}}.Context().String()
	require.Equal(t, "serializer=qiao&serializer&compressorType=NONE&by=qiao", text, "earlier releases read exactly this")
	read, err := ParseContext(text)
	require.NoError(t, err)
	require.Zero(t, read)
}
