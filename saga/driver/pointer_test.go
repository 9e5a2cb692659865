package driver_test

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/qiao-tx/qiao/internal/errdoc"
	"github.com/qiao-tx/qiao/saga/driver"
)

func TestAStoredFailureHasNoPointerToTheManual(t *testing.T) {
	failure := new(driver.Driver).FailureOf(errdoc.LockConflict.Wrap(errors.New("locked")))
	assert.Equal(t, new(driver.Driver).FailureOf(errors.New("locked")), failure)
}
