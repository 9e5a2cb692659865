package sagalog

import (
	"database/sql"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "modernc.org/sqlite"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
	"github.com/qiao-tx/qiao/saga/machine"
)

// Each statement must stay below the server's max_allowed_packet, however many changes are waiting. A single value that
// exceeds the limit is refused.
func TestPackets(t *testing.T) {
	db, err := sql.Open("sqlite", testenv.SQLite(t))
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	require.NoError(t, CreateTables(t.Context(), db))
	s, err := OpenSQL(t.Context(), Config{DB: db})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	s.limits.packetBytes = 20_000
	i := &machine.Instance{ID: "i", MachineID: "m", Tenant: "t", Started: time.Now(), Updated: time.Now().Truncate(time.Millisecond).UTC(), Live: true}
	b := &machine.Batch{Insert: i}
	for n := range 40 {
		b.Begun = append(b.Begun, &machine.Row{ID: fmt.Sprint(n), InstanceID: "i", Name: "A", Type: "ServiceTask", Started: time.Now(),
			Input: []any{strings.Repeat("x", 3_000)}, Status: machine.Running})
	}
	r, err := s.requestOf(b)
	require.NoError(t, err)
	var rows []change
	for _, c := range r.changes {
		if c.kind == insertRow {
			rows = append(rows, c)
		}
	}
	for n, left := 0, rows; len(left) > 0; left = left[n:] {
		n = s.rowsPerStatement(left)
		var all []any
		for _, c := range left[:n] {
			all = append(all, c.args...)
		}
		assert.LessOrEqual(t, estimateSize(all), s.limits.packetBytes)
	}
	require.NoError(t, s.Write(t.Context(), b))
	i.EndParams = map[string]any{"long": strings.Repeat("桥", 30_000)}
	require.NoError(t, s.Write(t.Context(), &machine.Batch{Note: i}))
	log, err := s.Load(t.Context(), "i")
	require.NoError(t, err)
	assert.Len(t, log.Rows, 40)
	assert.Equal(t, i.EndParams, log.Instance.EndParams)
	long := &machine.Row{ID: "0", InstanceID: "i", Output: strings.Repeat("x", 21_000)}
	assert.ErrorIs(t, s.Write(t.Context(), &machine.Batch{Guard: i, Done: []*machine.Row{long}}), ErrValue)
}

// The store recognizes a duplicate key by its error code, so it works with a server whose messages are not in English.
func TestErrorsInOtherLanguages(t *testing.T) {
	db, err := sql.Open("mysql", testenv.WithParameters(testenv.MariaDB(t), "lc_messages=%27de_DE%27"))
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	require.NoError(t, CreateTables(t.Context(), db))
	s, err := OpenSQL(t.Context(), Config{DB: db})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	i := &machine.Instance{ID: "i", MachineID: "m", Tenant: "t", Started: time.Now(), Updated: time.Now()}
	require.NoError(t, s.Write(t.Context(), &machine.Batch{Insert: i}))
	err = s.Write(t.Context(), &machine.Batch{Insert: i})
	require.ErrorIs(t, err, ErrExists)
	assert.Contains(t, err.Error(), "Doppelter Eintrag", "the server answers in German")
}
