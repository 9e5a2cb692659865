package pipeline

import (
	"database/sql"
	"encoding/hex"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/internal/testing/testenv"
)

func TestABlobOfTextKeepsItsLength(t *testing.T) {
	text := strings.Repeat(`{"name":"n"}`, 60)
	record := blob(text + "桥's" + text)
	require.Less(t, len(record.appendLiteral(nil)), len(record)+50)
}

func TestABlobMeansTheSameInEverySession(t *testing.T) {
	text := strings.Repeat(`"a?`, minQuoted)
	mixed := []byte{}
	for c := range 256 {
		mixed = append(append(mixed, text...), byte(c), 0xbf, byte(c))
	}
	for _, server := range testenv.MySQLServers() {
		t.Run(server.Name, func(t *testing.T) {
			db, err := sql.Open("mysql", server.Database(t))
			require.NoError(t, err)
			defer db.Close()
			db.SetMaxOpenConns(1)
			for _, setting := range []string{
				"NAMES utf8mb4", "NAMES gbk", "NAMES sjis", "NAMES swe7", "NAMES latin1", "sql_mode = 'ANSI,NO_BACKSLASH_ESCAPES'",
				"character_set_connection = utf16",
			} {
				_, err := db.Exec("SET " + setting)
				require.NoError(t, err)
				for _, b := range []blob{{}, blob("'"), blob(text), blob(`\` + text), mixed} {
					var got []byte
					require.NoError(t, db.QueryRow("SELECT "+string(b.appendLiteral(nil))+" AS b").Scan(&got), setting)
					require.Equal(t, hex.EncodeToString(b), hex.EncodeToString(got), setting)
				}
			}
		})
	}
}
