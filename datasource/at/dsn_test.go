package at_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/stretchr/testify/assert"
)

// failingLogger fails the test when the driver logs.
type failingLogger struct{ *testing.T }

func (l failingLogger) Print(v ...any) { l.Error(v...) }

func TestOptionsThatLimitPackets(t *testing.T) {
	ddl := []string{"CREATE TABLE doc (id INT PRIMARY KEY, n INT, body MEDIUMTEXT)", "INSERT INTO doc VALUES (1, 0, REPEAT('a', 3000))"}
	for n := 1; n < 512; n *= 2 {
		ddl = append(ddl, fmt.Sprintf("INSERT INTO doc SELECT id + %d, 0, REPEAT('b', 40) FROM doc", n))
	}
	for name, option := range map[string]func(*mysql.Config){
		"compress":     func(c *mysql.Config) { _, c.Logger = c.Apply(mysql.EnableCompression(true)), failingLogger{t} },
		"small packet": func(c *mysql.Config) { c.MaxAllowedPacket = 4096 },
		"large packet": func(c *mysql.Config) { c.MaxAllowedPacket = 1 << 20 },
	} {
		t.Run(name, func(t *testing.T) {
			onMySQL(t, settings{dsn: option}, ddl, func(t *testing.T, e *env) {
				const sums = "SELECT COUNT(*), SUM(n), SUM(CRC32(body)) FROM doc"
				before := e.dump(sums)
				ctx, x := e.global()
				e.exec(ctx, "DELETE FROM doc WHERE id = 1")
				e.exec(ctx, "UPDATE doc SET n = id WHERE body <> ?", strings.Repeat("c", 1<<20))
				e.exec(ctx, "DELETE FROM doc WHERE id > 0")
				e.tc.rollback(x)
				assert.Equal(t, before, e.dump(sums))
			})
		})
	}
}
