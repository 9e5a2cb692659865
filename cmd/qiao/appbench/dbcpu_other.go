//go:build !linux

package appbench

import (
	"context"
	"errors"
)

func (Server) cpuClock(context.Context) (cpuClock, error) {
	return nil, errors.New("it is measured on Linux only")
}
