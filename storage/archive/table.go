package archive

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// Table is a Store in the table qiao_history of MySQL, MariaDB, PostgreSQL or SQLite.
type Table struct {
	// Use calls f with the database. It may create the table first, and may add context to an error from f.
	Use func(ctx context.Context, f func(context.Context, *sql.DB) error) error
	// MySQL selects the syntax of MySQL and MariaDB.
	MySQL bool
}

// Put implements Store.
func (t *Table) Put(ctx context.Context, b *Block) error {
	// The statement's end has the placeholders for the filter and the data, and the upsert clause.
	rest := "$1,$2) ON CONFLICT (id) DO UPDATE SET records=EXCLUDED.records"
	if t.MySQL {
		rest = "?,?) ON DUPLICATE KEY UPDATE records=VALUES(records)"
	}
	statement := fmt.Sprintf("INSERT INTO qiao_history (id,first_at,class,bytes,terms,records) VALUES (%d,%d,%d,%d,%s",
		b.ID, b.First, b.Class, b.Bytes, rest)
	return t.exec(ctx, statement, []byte(b.Filter), b.Data)
}

// List implements Store.
func (t *Table) List(ctx context.Context, r Range) (blocks []Block, err error) {
	// Select only the line of each Bloom filter that holds the term's bits: see Filter.
	filterLine := "NULL"
	if r.Term != 0 {
		// The line starts at the term's offset modulo the filter's length. NULLIF
		// avoids a division by zero for an empty filter, and SUBSTR counts from 1.
		filterLine = fmt.Sprintf("SUBSTR(terms, %d %% NULLIF(LENGTH(terms),0) + 1, %d)", r.Term.offset(), lineBytes)
	}
	err = t.Use(ctx, func(ctx context.Context, db *sql.DB) error {
		rows, err := db.QueryContext(ctx, fmt.Sprintf(
			"SELECT id,first_at,class,bytes,%s FROM qiao_history WHERE id<%d AND first_at<=%d ORDER BY id DESC LIMIT %d",
			filterLine, r.Before, r.Until, r.Limit))
		if err != nil {
			return err
		}
		defer rows.Close()
		blocks = nil
		for rows.Next() {
			var b Block
			if err := rows.Scan(&b.ID, &b.First, &b.Class, &b.Bytes, (*[]byte)(&b.Filter)); err != nil {
				return err
			}
			blocks = append(blocks, b)
		}
		return rows.Err()
	})
	return blocks, err
}

// Read implements Store.
func (t *Table) Read(ctx context.Context, id int64) (data []byte, err error) {
	err = t.Use(ctx, func(ctx context.Context, db *sql.DB) error {
		err := db.QueryRowContext(ctx, fmt.Sprintf("SELECT records FROM qiao_history WHERE id=%d", id)).Scan(&data)
		if errors.Is(err, sql.ErrNoRows) {
			return nil
		}
		return err
	})
	return data, err
}

// Delete implements Store.
func (t *Table) Delete(ctx context.Context, blocks []Block) error {
	ids := make([]string, len(blocks))
	for i := range blocks {
		ids[i] = strconv.FormatInt(blocks[i].ID, 10)
	}
	return t.exec(ctx, "DELETE FROM qiao_history WHERE id IN ("+strings.Join(ids, ",")+")")
}

// Spare implements Store. It returns Unlimited, because SQL offers no way to query the free space on a server's disk.
func (t *Table) Spare(context.Context) (int64, error) { return Unlimited, nil }

// Close implements Store. It does nothing, because the provider of Use owns the database.
func (t *Table) Close() error { return nil }

func (t *Table) exec(ctx context.Context, statement string, args ...any) error {
	return t.Use(ctx, func(ctx context.Context, db *sql.DB) error {
		_, err := db.ExecContext(ctx, statement, args...)
		return err
	})
}
