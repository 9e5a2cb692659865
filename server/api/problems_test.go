package api

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/server/operator"
	"github.com/qiao-tx/qiao/storage"
)

func TestAnHTTPParticipantsProblemIsSelectedUnderBothNames(t *testing.T) {
	const idUnderShop = "04a109cf"
	state := &storage.State{
		Global: storage.Global{
			ID: 1, ApplicationID: "shop", Status: protocol.StatusRollbackRetrying,
			Evidence: "branch 7 at 2026-01-02T03:04:05Z: PhaseTwoRollbackFailedRetryable no",
		},
		Branches: []storage.Branch{{ID: 7, ClientID: "shop:http", ResourceID: "http://stock:80#take"}},
	}
	var item operator.Transaction
	item.Problem = problemOf(state, &item)
	assert.Equal(t, "stock:80", item.Problem.Service)
	for f, want := range map[problemFilter]bool{
		{service: "stock:80"}: true, {service: "shop"}: true, {service: "billing"}: false,
		{problems: item.Problem.ID}: true, {problems: idUnderShop}: true, {problems: "00000000"}: false,
	} {
		assert.Equal(t, want, f.selects(state, &item), f)
	}
}
