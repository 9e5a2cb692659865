package action_test

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/protocol"
	"github.com/qiao-tx/qiao/protocol/xid"
	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/rm/action"
)

func TestAnArgumentThatWouldChangeIsRefusedBeforeTheTry(t *testing.T) {
	type itemID struct{ n int }
	type line struct{ Item *itemID }
	ctx := xid.NewContext(t.Context(), "tc:8091:1")
	_, err := new(action.Running).Register(ctx, &reporter{}, protocol.TypeTCC, action.Environment{}, line{&itemID{7}})
	assert.ErrorContains(t, err, "the field Item.n: it is not exported")
	_, err = new(action.Running).Register(ctx, &reporter{}, protocol.TypeTCC, action.Environment{}, map[string]any{"item": 7})
	assert.ErrorContains(t, err, `the field ["item"]: the int in an any would come back as int64`)
}

// confirm returns the argument with which phase two is called, or nil if it is not called.
func confirm[T any](t *testing.T, data string) (arg *T, err error) {
	err = action.Obey(t.Context(), action.Policy{}, rm.Branch{ApplicationData: data}, func(_ context.Context, v T) error { arg = &v; return nil })
	return arg, err
}

func TestPhaseTwoWaitsForABuildThatReadsItsArgument(t *testing.T) {
	type payment struct {
		Amount int `json:"amount"`
	}
	type renamed struct{ Cents int }
	type extended struct {
		Amount, Tip int
		Note        string
		Gift        bool
	}
	fromGo, err := action.Encode(action.Environment{Action: "pay", Fenced: true, Try: "try", Confirm: "confirm", Cancel: "cancel"}, payment{500})
	require.NoError(t, err)
	const fromJava = `{"actionContext":{"amount":500,"action-start-time":1,"useTCCFence":true,"sys::prepare":"prepare","host-name":"a"}}`
	for _, data := range []string{fromGo, fromJava} {
		misread, err := confirm[renamed](t, data)
		assert.Nil(t, misread)
		assert.ErrorContains(t, err, `it has ["amount"], which the type does not read, and lacks ["Cents"]`)
		assert.Equal(t, protocol.BranchPhaseTwoCommitFailedRetryable, action.CommitStatus(err))

		arg, err := confirm[extended](t, data)
		require.NoError(t, err)
		assert.Equal(t, &extended{Amount: 500}, arg)
	}
	_, err = confirm[struct{ Price payment }](t, fromGo)
	assert.Error(t, err, "the field has moved")
}

func TestPhaseTwoRunsAfterAFieldWasRemovedBesideOptionalOnes(t *testing.T) {
	type payment struct {
		Amount int    `json:"amount,omitempty"`
		Note   string `json:"note,omitempty"`
	}
	type withCoupon struct {
		payment
		Coupon string `json:"coupon,omitempty"`
	}
	type renamed struct {
		payment
		Voucher string `json:"voucher,omitempty"`
	}
	env := action.Environment{Action: "pay", Try: "try", Cancel: "cancel"}
	data, err := action.Encode(env, withCoupon{payment{Amount: 500}, "spring"})
	require.NoError(t, err)
	arg, err := confirm[payment](t, data)
	require.NoError(t, err)
	assert.Equal(t, &payment{Amount: 500}, arg)
	_, err = confirm[renamed](t, data)
	assert.ErrorContains(t, err, `lacks ["voucher"]`)

	data, err = action.Encode(env, payment{Note: strings.Repeat("a", 1500)})
	require.NoError(t, err)
	assert.NotContains(t, data, "qiao::optional", "a large argument needs the room in Seata's tables")
}

// Java omits null fields, and Go need not declare all fields of a Java class.
func TestPhaseTwoReadsAPartOfJavasArgument(t *testing.T) {
	type result struct{ MsgID, TransactionID string }
	type arg struct {
		Result result
		Count  int
	}
	got, err := confirm[arg](t, `{"actionContext":{"result":{"msgId":"m","regionId":"r"},"remark":"fast","sys::prepare":"prepare"}}`)
	require.NoError(t, err)
	assert.Equal(t, &arg{Result: result{MsgID: "m"}}, got)
}
