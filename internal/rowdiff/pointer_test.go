package rowdiff_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/internal/rowdiff"
)

func TestTheCoordinatorGetsNoPointerToTheManual(t *testing.T) {
	assert.Equal(t, "locked", rowdiff.Message(errdoc.LockConflict.Wrap(errors.New("locked"))))
}
