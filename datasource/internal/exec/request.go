package exec

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/sqlparse"
)

// Parse parses a single statement, using the session's current rules for quotes and backslashes.
func (c *Conn) Parse(ctx context.Context, query string) (*sqlparse.Statement, error) {
	if err := c.readQuoteMode(ctx, query); err != nil {
		return nil, err
	}
	st, err := c.parseCached(query)
	return st, c.decorateError(ctx, query, c.withServerError(ctx, Request{SQL: query}, err))
}

// parseCached parses a single statement, or returns it from the connection's cache. The caller must have called
// readQuoteMode.
func (c *Conn) parseCached(query string) (st *sqlparse.Statement, err error) {
	st, cached := c.parsed.Take(query)
	if !cached {
		st, err = c.parseUncached(query)
		if err != nil {
			return nil, err
		}
	}
	c.parsed.Put(query, st)
	return st, nil
}

// parseUncached parses a single statement. Under LockReads, the setting that
// protects queries from uncommitted values, it also finds the tables and rows that
// the statement reads.
func (c *Conn) parseUncached(query string) (*sqlparse.Statement, error) {
	st, err := c.dialect.Parse(query, c.session.QuoteMode())
	if err != nil {
		return nil, err
	}
	if c.source.ProtectsReads() {
		st.Reads, err = sqlparse.ReadsOf(c.dialect.ID(), c.session.QuoteMode(), query, st.Kind)
		if err != nil {
			return nil, err
		}
	}
	// The rows of a correlated subquery stay unlisted, but those of the outer query need not.
	if !c.source.LockReads && st.Kind == sqlparse.Read && st.Reads != nil && !st.NestedLock {
		st.Reads.OmitCorrelated()
	}
	return st, nil
}

// readQuoteMode must be called before a text is parsed. It refreshes the session's quote mode if the text depends on
// it, and clears the cache of parsed statements if the mode has changed.
func (c *Conn) readQuoteMode(ctx context.Context, query string) error {
	before := c.session.QuoteMode()
	err := c.session.ReadQuoteMode(ctx, query)
	if c.session.QuoteMode() != before {
		c.parsed = nil
	}
	return err
}

func isNamedArg(arg any) bool {
	_, named := arg.(sql.NamedArg)
	return named
}

// positionalArgs returns the request's arguments in the order of the statement's placeholders. It is needed only for
// statements that AT protects.
func (c *Conn) positionalArgs(ctx context.Context, r Request) ([]any, error) {
	st := r.Parsed
	args := r.Args
	if st.Shuffled {
		// The placeholders are not in the order of their numbers. Test whether the driver respects the numbers.
		first, err := dialect.QueryText(ctx, &c.session, "SELECT $2, $1", int64(1), int64(2))
		if err != nil {
			return nil, err
		}
		if first != "2" {
			return nil, sqlparse.Refuse("a placeholder such as $2 before $1, whose numbers the driver ignores", "use ?")
		}
	}
	if st.Names != nil {
		args = orderArgsByName(st.Names, args)
	} else if i := slices.IndexFunc(args, isNamedArg); i >= 0 {
		return nil, sqlparse.Refuse("the named argument "+args[i].(sql.NamedArg).Name, "use positional arguments")
	}
	if len(args) != st.Params {
		return nil, fmt.Errorf("the statement has %d placeholders, %d arguments were given", st.Params, len(args))
	}
	return args, nil
}

// orderArgsByName orders args to match the placeholders, whose names are given. A placeholder without a name takes the argument
// at its own position.
func orderArgsByName(names []string, args []any) (sorted []any) {
	for i, name := range names {
		for j, arg := range args {
			named, ok := arg.(sql.NamedArg)
			if ok {
				arg = named.Value
			}
			matchesName := name != "" && named.Name == name
			matchesPosition := name == "" && i == j
			if matchesName || matchesPosition {
				sorted = append(sorted, arg)
				break
			}
		}
	}
	return sorted
}
