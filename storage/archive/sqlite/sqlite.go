// Package sqlite implements archive.Store in a SQLite file. It holds the history of a coordinator that uses the
// embedded store, and so has no database server. See [New].
package sqlite

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"

	"modernc.org/sqlite"
	codes "modernc.org/sqlite/lib"

	"github.com/qiao-tx/qiao/storage/archive"
	"github.com/qiao-tx/qiao/storage/disk"
)

// setupSQL configures a new connection and creates the table.
//
//   - auto_vacuum returns the space of deleted blocks to the file system.
//   - In exclusive locking mode, SQLite maps no file into memory. With a mapped file, a disk error would crash the
//     process.
//   - Small checkpoints avoid delaying the syncs of the store's log, which is on the same disk.
const setupSQL = `PRAGMA locking_mode=EXCLUSIVE; PRAGMA synchronous=OFF; PRAGMA auto_vacuum=FULL; PRAGMA journal_mode=WAL;
PRAGMA wal_autocheckpoint=256; PRAGMA journal_size_limit=1048576; PRAGMA cell_size_check=ON;
CREATE TABLE IF NOT EXISTS qiao_history (id INTEGER PRIMARY KEY, first_at INTEGER NOT NULL, class INTEGER NOT NULL,
	bytes INTEGER NOT NULL, terms BLOB, records BLOB NOT NULL);
PRAGMA synchronous=NORMAL`

const damagedSuffix = ".damaged"

// file is an archive.Table that owns its SQLite database, and opens it on demand.
type file struct {
	archive.Table
	path     string
	keepFree int64
	logger   *slog.Logger
	db       *sql.DB // nil until it is needed, and after an error
}

// New returns an archive in the file at path, which is opened or created on first use. The archive's Spare leaves
// keepFree bytes of the disk free for other uses. A damaged file is renamed, and the archive starts again empty.
func New(path string, keepFree int64, logger *slog.Logger) archive.Store {
	f := &file{path: path, keepFree: keepFree, logger: logger}
	f.Use = f.use
	return f
}

// use implements archive.Table.Use. It opens the database if necessary, and passes any error to handleError.
func (f *file) use(ctx context.Context, do func(context.Context, *sql.DB) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	// If a query were cancelled, database/sql would replace the connection by one on which setupSQL has not run.
	ctx = context.WithoutCancel(ctx)
	if err := f.open(ctx); err != nil {
		return f.handleError(err)
	}
	if err := do(ctx, f.db); err != nil {
		return f.handleError(err)
	}
	return nil
}

// handleError closes the database, so that the next call reopens it. It also renames a corrupt file, and deletes a
// large file if the disk is full. It returns err with the file's path, and with any error of that cleanup.
func (f *file) handleError(err error) error {
	_ = f.Close() // the first error is more informative
	if hasCode(err, codes.SQLITE_CORRUPT) || hasCode(err, codes.SQLITE_NOTADB) {
		f.logger.Warn("the history is damaged, and begins anew", "error", err, "moved_to", f.path+damagedSuffix)
		err = errors.Join(err, os.Rename(f.path, f.path+damagedSuffix), os.RemoveAll(f.path+"-wal"))
	}
	// On a full disk SQLite cannot even delete rows.
	info, _ := os.Stat(f.path)
	isLarge := info != nil && info.Size() > 1<<20
	if hasCode(err, codes.SQLITE_FULL) && isLarge {
		f.logger.Warn("the disk is full: the history is removed to free space for transactions", "file", f.path)
		err = errors.Join(err, os.Remove(f.path), os.RemoveAll(f.path+"-wal"))
	}
	return fmt.Errorf("%s: %w", f.path, err)
}

// hasCode reports whether err is a SQLite error with the given primary result code, which is the low byte of the
// extended code.
func hasCode(err error, code int) bool {
	var e *sqlite.Error
	return errors.As(err, &e) && e.Code()&0xff == code
}

func (f *file) open(ctx context.Context) error {
	if f.db != nil {
		return nil
	}
	// Create the file first, because SQLite would make it world-readable.
	private, err := os.OpenFile(f.path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	if err := private.Close(); err != nil {
		return err
	}

	f.db, err = sql.Open("sqlite", "file:"+url.PathEscape(f.path))
	if err != nil {
		return err
	}
	f.db.SetMaxOpenConns(1)
	_, err = f.db.ExecContext(ctx, setupSQL)
	return err
}

// Spare implements archive.Store. If space is short, it first deletes a damaged file that was set aside earlier.
func (f *file) Spare(ctx context.Context) (int64, error) {
	free, err := disk.FreeBytes(filepath.Dir(f.path))
	if err != nil {
		return free - f.keepFree, err
	}
	if free < f.keepFree {
		if err := os.Remove(f.path + damagedSuffix); err == nil {
			return f.Spare(ctx) // Measure again, now that the file is gone.
		}
	}
	return free - f.keepFree, nil
}

// Close implements archive.Store.
func (f *file) Close() error {
	db := f.db
	f.db = nil
	if db == nil {
		return nil
	}
	return db.Close()
}
