package postgres

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/meta"
	"github.com/qiao-tx/qiao/datasource/schema"
)

var _ dialect.SessionSwitcher = (*Dialect)(nil)

// A session's role and settings can change the result of a statement, as with
// row-level security. So AT stores them in the undo record, and applies them again
// for the rollback. In this file, a "path" is the JSON array of a session's role,
// search_path and client_encoding, which the SQL expression meta.PostgresSession
// returns. The path is "" if these are the same as on AT's internal connections.

// internalSession holds the role and settings of AT's internal connections.
type internalSession struct {
	// text is the value of meta.PostgresSession on those connections. settings holds the same values by name.
	text     string
	settings map[string]string
	// setRolePrivilege is the privilege name with which pg_has_role tests the permission to SET ROLE. It depends on the
	// server's version.
	setRolePrivilege string
	// canWriteUndoLog means that the role has all privileges on undo_log.
	canWriteUndoLog bool
}

func newInternalSession(text string, version int64) internalSession {
	own := internalSession{text: text, settings: parseSession(text), setRolePrivilege: "SET"}
	if version < 16 {
		own.setRolePrivilege = "MEMBER"
	}
	return own
}

// parseSession converts a value of meta.PostgresSession to settings by name.
func parseSession(text string) map[string]string {
	var values [3]string
	_ = json.Unmarshal([]byte(text), &values) // the server built this JSON, so it is valid
	return map[string]string{"role": values[0], "search_path": values[1], "client_encoding": values[2]}
}

func (d *Dialect) SearchPath(ctx context.Context, s dialect.Session) (string, error) {
	session, err := dialect.QueryText(ctx, s, "SELECT "+meta.PostgresSession)
	return d.Path(session), err
}

func (d *Dialect) Path(session string) string {
	if session == d.internal.text {
		return ""
	}
	return session
}

// Recorded returns the settings to store in the undo record for a change of table.
// It always returns settings that differ from the data source's defaults. It returns
// the defaults only where they can affect the rollback, which may run in a process
// with a different DSN.
func (d *Dialect) Recorded(path string, table *schema.Table) map[string]string {
	switch {
	case path != "":
		return parseSession(path)
	case table.Policies || len(table.Triggers) > 0 || d.internal.settings["client_encoding"] != "UTF8":
		return d.internal.settings
	}
	return nil
}

// TableSettings reads the session's values of the settings that the table's policies
// and triggers use. It omits settings that are not set.
func (*Dialect) TableSettings(ctx context.Context, s dialect.Session, table *schema.Table) (map[string]string, error) {
	list := make([]string, len(table.Settings))
	args := make([]any, len(table.Settings))
	for i, name := range table.Settings {
		list[i] = fmt.Sprintf("current_setting($%d, true)", i+1)
		args[i] = name
	}
	rows, err := s.Query(ctx, "SELECT "+strings.Join(list, ", "), args...)
	if err != nil {
		return nil, fmt.Errorf("read the settings of the policies and triggers of table %s: %w", table.Name, err)
	}
	values := map[string]string{}
	for i, name := range table.Settings {
		if rows[0][i] != nil {
			values[name] = dialect.Text(rows[0][i])
		}
	}
	return values, nil
}

// Switch changes the session's settings from the values in from to the values in to,
// until the transaction ends. It returns the new path. It changes all settings in
// one query, and relies on the select list being evaluated from left to right.
func (d *Dialect) Switch(ctx context.Context, s dialect.Session, path string, from, to map[string]string) (string, error) {
	valueIn := func(settings map[string]string, name string) any {
		if v, ok := settings[name]; ok {
			return v
		}
		if v, ok := d.internal.settings[name]; ok {
			return v
		}
		return nil // NULL resets the setting
	}
	names := slices.AppendSeq(slices.Collect(maps.Keys(from)), maps.Keys(to))
	slices.Sort(names)

	var list []string
	var args []any
	for _, name := range slices.Compact(names) {
		wanted := valueIn(to, name)
		if wanted == valueIn(from, name) {
			continue
		}
		n := len(args) + 1 // the number of the next placeholder
		if name == "role" && wanted != "none" {
			// If the user may not assume the wanted role, fall back to the role of AT's internal connections.
			list = append(list, fmt.Sprintf(`set_config('role', COALESCE((SELECT rolname::text FROM pg_catalog.pg_roles
				WHERE rolname = $%d::text AND pg_has_role(session_user, oid, '%s')), $%d), true)`, n, d.internal.setRolePrivilege, n+1))
			args = append(args, wanted, d.internal.settings[name])
		} else {
			list = append(list, fmt.Sprintf("set_config($%d, $%d, true)", n, n+1))
			args = append(args, name, wanted)
		}
	}
	if len(list) == 0 {
		return path, nil
	}
	rows, err := s.Query(ctx, "SELECT "+strings.Join(list, ", ")+", "+meta.PostgresSession, args...)
	if err != nil {
		return path, fmt.Errorf("take the role and the settings of the statement: %w", err)
	}
	return d.Path(dialect.Text(rows[0][len(list)])), nil
}

// AsOwnRole switches the session to the role of AT's internal connections, for the
// INSERT of an undo record. The application's roles then need no privilege on
// undo_log, which holds rows of all tenants. The returned INSERT switches back,
// because deferred triggers run after it and need the application's role.
func (d *Dialect) AsOwnRole(ctx context.Context, s dialect.Session, path string, insert dialect.Statement) (dialect.Statement, error) {
	internalRole := d.internal.settings["role"]
	if path == "" || !d.internal.canWriteUndoLog || parseSession(path)["role"] == internalRole {
		return insert, nil
	}
	previousRole, err := dialect.QueryText(ctx, s, "SELECT current_setting('role'), set_config('role', $1, true)", internalRole)
	insert.Args = append(insert.Args, previousRole)
	insert.SQL += fmt.Sprintf(" RETURNING set_config('role', $%d, true)", len(insert.Args))
	return insert, err
}
