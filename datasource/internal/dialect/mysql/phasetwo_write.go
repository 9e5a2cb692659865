package mysql

import (
	"context"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/image"
	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
	"github.com/qiao-tx/qiao/datasource/wrap"
	"github.com/qiao-tx/qiao/internal/sqlerr"
)

// Restoration returns the SQL and the hooks that a rollback needs to write rows back
// on MySQL. EnterUTC and LeaveUTC switch the session's time zone while TIMESTAMP
// values are written.
func (d *Dialect) Restoration() dialect.Restoration {
	return dialect.Restoration{
		EnterUTC:        "SET @qiao_time_zone = @@time_zone, time_zone = '+00:00'",
		LeaveUTC:        "SET time_zone = @qiao_time_zone",
		LossyJava:       true,
		RetypeKeepsUnit: true,
		Write:           d.writeBack,
		CheckRow:        d.checkRow,
		MayOverlook:     mayOverlook,
		BitTypes:        []string{"bit"},
		TimeTypes:       []string{"date", "time", "datetime", "timestamp"},
		Zoned:           func(declared string) bool { return strings.HasPrefix(declared, "timestamp") },
		// This query returns a row if the session's zone differs from the zone that
		// EnterUTC has saved, now or half a year ago (for daylight saving time). The
		// saved zone is the DSN's, in which the application's sessions convert
		// times.
		LocalZone: `SELECT 1 FROM (SELECT NOW() AS t UNION SELECT NOW() - INTERVAL 6 MONTH) AS seasons
			WHERE t <> CONVERT_TZ(t, @@time_zone, @qiao_time_zone)`,
	}
}

// writeBack implements Restoration.Write. It stages long arguments in session variables. If strict mode rejects a row
// because of an invalid ENUM value, it writes the rows again without strict mode.
func (d *Dialect) writeBack(ctx context.Context, s dialect.Session, table *schema.Table, rows []image.Row, st dialect.Statement) (n int64, err error) {
	const errTruncated = 1265
	st, release, err := d.stageLongArgs(ctx, s, st)
	if len(release) > 0 {
		defer func() {
			_, releaseErr := s.Exec(ctx, "SET "+strings.Join(release, ", "))
			err = wrap.Also(err, releaseErr)
		}()
	}
	if err != nil {
		return n, err
	}
	n, err = s.Exec(ctx, st.SQL, st.Args...)
	if sqlerr.MySQLNumber(err) != errTruncated || !hasInvalidEnum(table, rows) {
		return n, err
	}
	if _, err := s.Exec(ctx, "SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'"); err != nil {
		return n, err
	}
	n, err = s.Exec(ctx, st.SQL, st.Args...)
	_, resetErr := s.Exec(ctx, "SET sql_mode = "+strictMode)
	return n, wrap.Also(err, resetErr)
}

// hasInvalidEnum reports whether a row has an empty string in an ENUM column that has no empty member. MySQL stores the
// empty string in place of an invalid value when strict mode is off.
func hasInvalidEnum(table *schema.Table, rows []image.Row) bool {
	return slices.ContainsFunc(slices.Concat(rows...), func(f image.Field) bool {
		c, _ := table.Column(f.Name)
		members, isEnum := strings.CutPrefix(c.DatabaseType, "enum(")
		if !isEnum || f.Value != "" {
			return false
		}
		hasEmptyMember := strings.Contains(","+strings.TrimSuffix(members, ")")+",", ",'',")
		return !hasEmptyMember
	})
}

// mayOverlook reports whether key is a kind of foreign key that package meta does not always search for, because the
// search would cost too much. That applies to keys from another database, keys to non-unique columns, and all keys in a
// database with many tables.
func mayOverlook(ctx context.Context, s dialect.Session, table *schema.Table, key schema.Reference) (bool, error) {
	isNotUnique := func(column string) bool { return !table.IsKey(column) && !table.IsUnique(column) }
	if key.Schema != "" || slices.ContainsFunc(key.To, isNotUnique) {
		return true, nil
	}
	tables, err := s.Query(ctx, "SHOW TABLES")
	return len(tables) > meta.ManyTables, err
}
