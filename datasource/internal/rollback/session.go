package rollback

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/qiao-tx/qiao/datasource/internal/dialect"
	"github.com/qiao-tx/qiao/datasource/undo"
)

// session is what a rollback has made of its connection. All of it ends with the transaction.
type session struct {
	// ownRole means that the rollback keeps the role and search path of the data source, and resets no setting.
	ownRole bool
	// defaultsToUTF8 means that an entry names any other encoding. Earlier releases name none, so their entries are
	// taken to have that of the data source.
	defaultsToUTF8 bool
	// switched means that it has left the role or path of the data source.
	switched bool
	settings map[string]string
	path     string
}

// enter gives the session the role, the search path and the settings that the statement of an entry had.
func (tx *transaction) enter(ctx context.Context, e undo.Entry) (err error) {
	d, ok := tx.Dialect.(dialect.SessionSwitcher)
	if !ok || tx.trial {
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
	tx.settings, tx.switched = wanted, tx.switched || tx.path != ""
	return err
}

// needsUnset reports whether a statement ran without a setting that its table reads. Once a connection has had a
// setting, it keeps it as an empty text, which policies may take for something else.
func (tx *transaction) needsUnset() bool {
	return slices.ContainsFunc(tx.steps, func(s *step) bool { return len(s.Settings) < len(s.table.Settings) })
}

// mayBeSession reports whether an attempt may have failed because of what enter did.
func (tx *transaction) mayBeSession(err error, class dialect.Class) bool {
	return tx.switched && (errors.Is(err, ErrHidden) || class.Is(dialect.Denied|dialect.StaleSchema)) ||
		tx.needsUnset() && (errors.Is(err, ErrHidden) || class.Is(dialect.Recoverable))
}
