package exec

import (
	"regexp"
	"strings"

	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// manualControl records the statements by which an application controls transactions without the driver's API. An
// implicit transaction of AT would commit the application's transaction, or release its table locks.
type manualControl struct {
	began, lockedTables, autocommitOff bool
	// savepoints counts the savepoints outside of a BEGIN. On SQLite, the first of them begins a transaction.
	savepoints int
}

var autocommitSetting = regexp.MustCompile(`(?i)\bautocommit\s*:?=\s*'?(1|on|true|default)?`)

// ManuallyControlled reports whether a statement such as BEGIN or LOCK TABLES is in effect.
func (c *Conn) ManuallyControlled() bool { return c.manual != manualControl{} }

// followManualControl must be called for each text that goes straight to the driver.
func (c *Conn) followManualControl(query string) {
	if c.tx != nil || IsPlain(c.dialect.ID(), query) {
		return
	}
	m := &c.manual
	statements, _ := sqlparse.Verbs(c.dialect.ID(), query) // A text that cannot be scanned changes nothing here.
	for _, words := range statements {
		verb, rest, _ := strings.Cut(words, " ")
		switch verb {
		case "BEGIN":
			m.began = true
		case "START", "PREPARE":
			if strings.HasPrefix(rest, "TRANSACTION") {
				m.began = verb == "START"
			}
		case "XA":
			m.began = !strings.HasPrefix(rest, "COMMIT") && !strings.HasPrefix(rest, "ROLLBACK") && !strings.HasPrefix(rest, "RECOVER")
		case "COMMIT", "END", "ROLLBACK", "ABORT":
			if !strings.Contains(rest, "TO") && rest != "AND CHAIN" {
				m.began = false
				m.savepoints = 0
			}
		case "SAVEPOINT":
			m.savepoints++
		case "RELEASE":
			m.savepoints = max(m.savepoints-1, 0)
		case "LOCK", "UNLOCK": // On PostgreSQL (TransactionalDDL), table locks end with the transaction.
			m.lockedTables = verb == "LOCK" && !c.caps.TransactionalDDL
		case "SET":
			if match := autocommitSetting.FindStringSubmatch(query); match != nil {
				m.autocommitOff = match[1] == ""
			}
		}
	}
}
