package pipeline

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/qiao-tx/qiao/datasource/wrap"
)

// bindings counts the user variables and prepared statements that a binder's text leaves in the session. They hold the
// application's arguments, such as passwords, and must be gone before the connection returns to its pool.
type bindings struct{ variables, statements int }

func variableName(i int) string  { return "@qiao_" + strconv.Itoa(i) }
func statementName(i int) string { return "qiao_" + strconv.Itoa(i) }

// with returns what two texts leave together.
func (b bindings) with(other bindings) bindings {
	return bindings{max(b.variables, other.variables), max(b.statements, other.statements)}
}

// release returns the statements that remove them.
func (b bindings) release() []string {
	if b.variables == 0 {
		return nil
	}
	assignments := make([]string, b.variables)
	for i := range assignments {
		assignments[i] = variableName(i) + " = NULL"
	}
	all := []string{"SET " + strings.Join(assignments, ", ")}
	for i := range b.statements {
		all = append(all, "DEALLOCATE PREPARE "+statementName(i))
	}
	return all
}

// unbindWait bounds Unbind, which runs even if its caller has given up.
const unbindWait = 5 * time.Second

func (c *scriptConn) Unbind(ctx context.Context) {
	release := c.bound.release()
	if release == nil {
		return
	}
	c.bound = bindings{}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unbindWait)
	defer cancel()
	// A text that has failed may have prepared only its first statements.
	const unknownStatement = 1243
	if _, err := c.execScript(ctx, release, nil); err != nil && wrap.MySQLNumber(err) != unknownStatement {
		_ = c.Close() // the end of the session removes them too
	}
}
