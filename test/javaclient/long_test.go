//go:build linux

package javaclient

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/datasource"
	"github.com/qiao-tx/qiao/internal/testing/javapeer"
	"github.com/qiao-tx/qiao/protocol/compress"
)

// createDocuments creates a table with n rows of text that every compressor shortens a little, but not much. It returns
// the table's digest.
func (m *mixed) createDocuments(t *testing.T, table string, n, length int) (before string) {
	t.Helper()
	m.run(t, "CREATE TABLE "+table+" (id INT PRIMARY KEY, body LONGTEXT) DEFAULT CHARSET = utf8mb4")
	r := rand.New(rand.NewPCG(1, 2))
	for id := range n {
		body := make([]byte, length)
		for i := range body {
			body[i] = 'x'
			if i&128 == 0 {
				body[i] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"[r.IntN(64)]
			}
		}
		_, err := m.plain.Exec("INSERT INTO "+table+" VALUES (?, ?)", id, body)
		require.NoError(t, err)
	}
	return m.digest(t, table)
}

func (m *mixed) digest(t *testing.T, table string) string {
	return m.dump(t, "SELECT id, LENGTH(body), SHA2(body, 256) FROM "+table+" ORDER BY id")
}

// testLong makes each language roll back the other's long undo records. It tests every compressor. With one compressor,
// it also tests records that are split over several rows because they exceed the packet size.
func (m *mixed) testLong(t *testing.T) {
	const changed = "UPDATE %s SET body = 'short'"
	defer func() { m.reopen(t, datasource.Config{}) }()
	for _, split := range []bool{false, true} {
		table := "packed"
		rows := 1
		compressors := compress.Names()
		if split {
			// Java reads the maximum packet size only when it opens the database.
			table = "split"
			rows = 12
			if !*long {
				compressors = []string{"zip"}
			}
			defer m.smallPackets(t)()
		}
		before := m.createDocuments(t, table, rows, 200_000)
		statement := fmt.Sprintf(changed, table)
		for _, compressor := range compressors {
			t.Run(fmt.Sprintf("Go's record, %s, split %v", compressor, split), func(t *testing.T) {
				m.reopen(t, datasource.Config{UndoCompressor: compressor})
				x := begin(m.java)
				defer m.end(t, x)
				require.NoError(t, m.inGo(t, x, statement))
				m.checkStoredRecord(t, x, strings.ToUpper(compressor), split)
				assert.Equal(t, javaRolledBack, m.undoInJava(m.branch(t, x)))
				assert.Equal(t, before, m.digest(t, table))
				assert.Equal(t, "0\n", m.dump(t, "SELECT COUNT(*) FROM undo_log WHERE xid = ?", x), "the parts are deleted, too")
			})
		}
		t.Run(fmt.Sprintf("Java's record, split %v", split), func(t *testing.T) {
			x := begin(m.java)
			defer m.end(t, x)
			require.Empty(t, m.inJava(x, statement).Error)
			m.checkStoredRecord(t, x, "ZIP", split)
			_, err := m.resource.Rollback(t.Context(), m.branch(t, x))
			require.NoError(t, err)
			assert.Equal(t, before, m.digest(t, table))
			assert.Equal(t, "0\n", m.dump(t, "SELECT COUNT(*) FROM undo_log WHERE xid = ?", x))
		})
		t.Run(fmt.Sprintf("Java's record is committed by Go, split %v", split), func(t *testing.T) {
			x := begin(m.java)
			defer m.end(t, x)
			require.Empty(t, m.inJava(x, statement).Error)
			_, err := m.resource.Commit(t.Context(), m.branch(t, x))
			require.NoError(t, err)
			assert.Equal(t, "0\n", m.dump(t, "SELECT COUNT(*) FROM undo_log WHERE xid = ?", x))
		})
	}
}

// checkStoredRecord checks that the undo record of x uses the compressor, and is split over several rows only if split
// is true.
func (m *mixed) checkStoredRecord(t *testing.T, x, compressor string, split bool) {
	t.Helper()
	context := m.dump(t, "SELECT context FROM undo_log WHERE xid = ? AND context NOT LIKE 'branchId=%'", x)
	assert.Contains(t, context, "compressorType="+compressor)
	parts := m.dump(t, "SELECT COUNT(*) FROM undo_log WHERE xid = ? AND context LIKE 'branchId=%'", x)
	assert.Equal(t, split, parts != "0\n", "%s parts, %s", parts, context)
}

// smallPackets limits the server's packets to one megabyte, and makes the Java service reopen the database.
func (m *mixed) smallPackets(t *testing.T) (restore func()) {
	packet := strings.TrimSpace(m.dump(t, "SELECT @@GLOBAL.max_allowed_packet"))
	m.run(t, "SET GLOBAL max_allowed_packet = 1048576")
	m.java.Must(javapeer.Command{"op": "datasource", "name": m.source, "url": m.url})
	return func() {
		m.run(t, "SET GLOBAL max_allowed_packet = "+packet)
		m.java.Must(javapeer.Command{"op": "datasource", "name": m.source, "url": m.url})
	}
}
