package main

import (
	"context"
	"database/sql"
	"net/http"

	"github.com/cloudwego/hertz/pkg/app"
	"github.com/cloudwego/hertz/pkg/app/server"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/samples/cloudwego/qiaohertz"
)

type accountService struct{ db *sql.DB }

// register adds the service's route. The middleware makes the handler's SQL join the
// caller's global transaction.
func (s accountService) register(h *server.Hertz) {
	h.Use(qiaohertz.ServerMiddleware(carry.Policy{}))
	h.POST("/debit", s.debit)
}

func (s accountService) debit(ctx context.Context, c *app.RequestContext) {
	var in struct {
		Customer string `form:"customer"`
		Amount   int64  `form:"amount" vd:"$>0"`
	}
	if err := c.BindAndValidate(&in); err != nil {
		c.AbortWithMsg(err.Error(), http.StatusBadRequest)
		return
	}
	respond(c, refusedIfUnchanged(s.db.ExecContext(ctx,
		"UPDATE accounts SET balance = balance - ? WHERE customer = ? AND balance >= ?", in.Amount, in.Customer, in.Amount)))
}
