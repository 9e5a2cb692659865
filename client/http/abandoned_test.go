package http_test

import (
	"testing"

	"github.com/qiao-tx/qiao/client/internal/carrytest"
)

func TestACallerWithoutReceiptsGivesUp(t *testing.T) {
	carrytest.Abandoned(t, func(fn carrytest.Func) carrytest.Func { return put(ours, listen(t, joined(handle(fn, "ok")))) })
}
