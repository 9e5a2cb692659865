package exec

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/plan"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

var (
	// ErrRowsMoved means that a statement changed other rows than its images show.
	ErrRowsMoved = errors.New("the statement changed rows that are not in its images")

	errSchemaChanged = errors.New("its schema has just changed; try the transaction again")
	errOtherTable    = errors.New("is another table than when its schema was read")
)

func rowsMoved(table *schema.Table, format string, args ...any) error {
	return fmt.Errorf("%w: table %s: %s", ErrRowsMoved, table.Name, fmt.Sprintf(format, args...))
}

func keyUnknown(table *schema.Table, format string, args ...any) error {
	return fmt.Errorf("%w: table %s: %w", plan.ErrKeyUnknown, table.Name, fmt.Errorf(format, args...))
}

func isAny(err error, targets ...error) bool {
	return err != nil && slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// isRefusal reports whether AT, and not the database, has turned a statement down.
func isRefusal(err error) bool {
	return isAny(err, sqlparse.ErrUnsupported, plan.ErrPrimaryKeyChanged, plan.ErrColumns,
		meta.ErrNoTable, meta.ErrNoPrimaryKey, meta.ErrNotATable)
}

// advise adds a way out to the refusal of a statement, if there is one. query may be empty.
func (c *Conn) advise(ctx context.Context, query string, err error) error {
	if !isAny(err, sqlparse.ErrUnsupported, sqlparse.ErrSyntax, plan.ErrPrimaryKeyChanged,
		meta.ErrNoPrimaryKey, meta.ErrNotATable, image.ErrUnlockable) || isInvalid(err) {
		return err
	}
	switch scope, _ := c.scope(ctx); {
	case scope.LocksOnly:
		return fmt.Errorf("the global locks of the statement's rows cannot be checked: %w; "+
			"or pass a context of datasource.WithoutGlobalLocks: the statement then runs without regard to global locks", err)
	case c.caps.XA && !c.source.OnlyAT && !c.source.LockReads && !c.endsTransaction(query):
		return fmt.Errorf("%w; or run the local transaction under XA, with Config.AlsoXA in datasource.Open and a context of datasource.WithXA "+
			"(triggers and routines also need its option NoIsolation, and rows that no AT branch changes)", err)
	}
	return err
}

// endsTransaction reports whether a text begins or ends a transaction, which no branch under XA may do either.
func (c *Conn) endsTransaction(query string) bool {
	switch verb := sqlparse.Verb(c.dialect.ID(), query); verb {
	case "BEGIN", "START", "COMMIT", "END", "ROLLBACK", "ABORT", "XA":
		return true
	default:
		return !c.caps.TransactionalDDL && !makesTemporary.MatchString(query) &&
			(verb == "TRUNCATE" || verb == "LOCK" || slices.Contains(ddlVerbs, verb))
	}
}
