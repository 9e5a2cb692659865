package main

import (
	"database/sql"
	"errors"
	"net/http"

	"github.com/cloudwego/hertz/pkg/app"
	"github.com/cloudwego/hertz/pkg/common/hlog"

	"github.com/qiao-tx/qiao/tm"
)

var errRefused = errors.New("not enough stock or money")

// respond maps an error to an HTTP status from which the caller can see whether it
// may retry. tm.ErrHeuristic means that the transaction did not end as the
// coordinator decided, and needs an operator.
func respond(c *app.RequestContext, err error) {
	switch {
	case err == nil:
		c.Status(http.StatusOK)
	case errors.Is(err, tm.ErrOutcomeUnknown), errors.Is(err, tm.ErrHeuristic):
		// This case comes first, because an error may match several cases.
		hlog.Error(err)
		c.AbortWithMsg("the outcome is unknown; do not repeat the request", http.StatusInternalServerError)
	case errors.Is(err, tm.ErrLockConflict):
		c.AbortWithMsg("busy; try again", http.StatusConflict)
	case errors.Is(err, errRefused):
		c.AbortWithMsg(errRefused.Error(), http.StatusUnprocessableEntity)
	default:
		c.AbortWithMsg(err.Error(), http.StatusInternalServerError)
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
