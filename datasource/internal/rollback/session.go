package rollback

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// session tracks the role, search path and settings that a rollback has applied to
// its PostgreSQL connection. Each entry of an undo record is undone with those of
// its original statement, because row-level security and triggers may depend on
// them. They are all local to the transaction.
type session struct {
	// ownRole is set if the rollback keeps the data source's role and search path instead of using the statement's. It
	// then also never resets a setting.
	ownRole bool
	// defaultsToUTF8 is set if an entry that names no client_encoding was written in UTF-8. Earlier releases never
	// record the encoding, so their entries are assumed to use the data source's encoding.
	defaultsToUTF8 bool
	// switched is set once the session has used a role or search path other than the data source's.
	switched bool
	// settings are the values that applySession has last applied.
	settings map[string]string
	// path identifies the current role and search path for the table cache. It is "" while the session uses the data
	// source's role and path.
	path string
}

// applySession switches the session to the role, search path and settings with which the entry's statement ran.
func (tx *transaction) applySession(ctx context.Context, e undo.Entry) (err error) {
	d, ok := tx.Dialect.(dialect.SessionSwitcher)
	if !ok || tx.trial { // A trial, which tests the undo in phase one, already runs in the statement's session.
		return nil
	}
	wanted := map[string]string{}
	if tx.defaultsToUTF8 {
		wanted["client_encoding"] = "UTF8"
	}
	maps.Copy(wanted, e.Session)
	if tx.ownRole {
		delete(wanted, "role")
		delete(wanted, "search_path")
		maps.Copy(wanted, tx.settings)
	}
	maps.Copy(wanted, e.Settings)
	tx.path, err = d.Switch(ctx, tx.Session, tx.path, tx.settings, wanted)
	tx.settings = wanted
	tx.switched = tx.switched || tx.path != ""
	return err
}

// needsUnsetSetting reports whether a statement ran without a setting that its table's policies or triggers read. The undo may
// then need a new connection. Once a setting has been set on a connection, it remains as an empty string, which a
// policy may treat differently from an unset value.
func (tx *transaction) needsUnsetSetting() bool {
	return slices.ContainsFunc(tx.steps, func(s *step) bool { return len(s.Settings) < len(s.table.Settings) })
}

// mayBeCausedBySession reports whether err may have been caused by the role, search path or settings that applySession
// applied.
func (tx *transaction) mayBeCausedBySession(err error, class dialect.Class) bool {
	rowsHidden := errors.Is(err, ErrHidden)
	if tx.switched && (rowsHidden || class.Is(dialect.Denied|dialect.StaleSchema)) {
		return true
	}
	return tx.needsUnsetSetting() && (rowsHidden || class.Is(dialect.Recoverable))
}
