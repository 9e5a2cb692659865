package client_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/qiao-tx/qiao/rm"
	"github.com/qiao-tx/qiao/tm"
)

// The errors for an unavailable coordinator are the same in packages tm and rm, so a program can match either name.
func TestUnavailableIsOneType(t *testing.T) {
	for _, err := range []error{
		&tm.Unavailable{Op: "begin", SafeToRetry: true, Cause: errors.New("gone")},
		&rm.Unavailable{Op: "register branch", SafeToRetry: true, Cause: errors.New("gone")},
	} {
		err = fmt.Errorf("place order: %w", err)
		var ofTM *tm.Unavailable
		var ofRM *rm.Unavailable
		require.ErrorAs(t, err, &ofTM)
		require.ErrorAs(t, err, &ofRM)
		assert.True(t, ofTM.SafeToRetry && ofRM.SafeToRetry)
		assert.ErrorIs(t, err, tm.ErrUnavailable)
		assert.ErrorIs(t, err, rm.ErrUnavailable)
	}
}
