package carry_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/client/carry"
	"github.com/qiao-tx/qiao/client/internal/claim"
	"github.com/qiao-tx/qiao/protocol/xid"
)

// answering returns a function that makes a call without a receipt, in a transaction whose coordinator responds to each
// question with the result of answer.
func answering(t *testing.T, answer func() (bool, error)) (call func() error) {
	x := xid.New(fmt.Sprint("host", rand.Uint64(), ":8091"), 1) // Answers are remembered for each address.
	claim.Serve(t.Context(), func(_ context.Context, r claim.Request, _ string) (bool, error) {
		if r.XID != x {
			return false, claim.ErrDecided
		}
		return answer()
	})
	return func() error {
		_, call := carry.Send(xid.NewContext(t.Context(), x), "stock/search", nil)
		return call.Done(nil)
	}
}

func TestJavaClientsAreRememberedAcrossARestartOfTheCoordinator(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		hasJava, questions := true, 0
		call := answering(t, func() (bool, error) { questions++; return hasJava, nil })
		require.NoError(t, call())
		require.NoError(t, call())
		require.Equal(t, 1, questions, "the second call needs no round trip")

		hasJava = false
		time.Sleep(2 * time.Minute)
		require.NoError(t, call())
		time.Sleep(time.Hour)
		require.ErrorIs(t, call(), carry.ErrNoReceipt)
	})
}

func TestACoordinatorThatCannotAnswer(t *testing.T) {
	for answer, want := range map[error]error{errors.ErrUnsupported: nil, errors.New("no response"): carry.ErrNoReceipt} {
		synctest.Test(t, func(t *testing.T) {
			require.ErrorIs(t, answering(t, func() (bool, error) { return false, answer })(), want, "%v", answer)
		})
	}
}
