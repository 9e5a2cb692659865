package wrap

import (
	"database/sql/driver"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

// pooledRows reuses its slice of column names for another query once it is closed, as bun's pgdriver does.
type pooledRows struct{ names []string }

func (r *pooledRows) Columns() []string       { return r.names }
func (*pooledRows) Next([]driver.Value) error { return io.EOF }

func (r *pooledRows) Close() error {
	copy(r.names, []string{"another", "query"})
	return nil
}

func TestKeptRowsOutliveTheDriversNames(t *testing.T) {
	kept, _, err := Keep(&pooledRows{[]string{"id", "product"}}, 0)
	require.NoError(t, err)
	require.Equal(t, []string{"id", "product"}, kept.Columns())
}
