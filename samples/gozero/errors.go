package main

import (
	"database/sql"
	"errors"
	"net/http"

	"github.com/zeromicro/go-zero/core/logx"
	"github.com/zeromicro/go-zero/core/stores/sqlx"
	"github.com/zeromicro/go-zero/rest/httpx"

	"github.com/qiao-tx/qiao/tm"
)

var errRefused = errors.New("not enough stock or money")

// newConn wraps a database from datasource.Open for go-zero. It keeps go-zero's circuit breaker from counting lock
// conflicts and errRefused as failures. Otherwise one contended row would open the breaker for the whole database.
func newConn(db *sql.DB) sqlx.SqlConn {
	return sqlx.NewSqlConnFromDB(db, sqlx.WithAcceptable(func(err error) bool {
		return errors.Is(err, tm.ErrLockConflict) || errors.Is(err, errRefused)
	}))
}

// respond maps an error to an HTTP status. Lock conflicts and errRefused get a status below 500, because the circuit
// breakers of rest and httpc count 500 and above as failures. httpx.Error is not suitable: it would respond with 400
// even for a transaction that may have committed.
func respond(w http.ResponseWriter, err error) {
	switch {
	case err == nil:
		httpx.Ok(w)
	case errors.Is(err, tm.ErrOutcomeUnknown), errors.Is(err, tm.ErrHeuristic):
		// This case comes first, because an error may match several cases.
		logx.Severe(err)
		http.Error(w, "the outcome is unknown; do not repeat the request", http.StatusInternalServerError)
	case errors.Is(err, tm.ErrLockConflict):
		http.Error(w, "busy; try again", http.StatusConflict)
	case errors.Is(err, errRefused):
		http.Error(w, errRefused.Error(), http.StatusUnprocessableEntity)
	default:
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// refusedIfUnchanged returns the error of a statement, or errRefused if it changed no row.
func refusedIfUnchanged(result sql.Result, err error) error {
	if err != nil {
		return err
	}
	changed, err := result.RowsAffected()
	if err != nil {
		return err
	}
	if changed > 0 {
		return nil
	}
	return errRefused
}
