package phasetwo

import "errors"

// ErrSagaRunning is saga.ErrRunning. A phase-two request that meets it is retried, but nothing has failed.
var ErrSagaRunning = errors.New("the saga is running")
