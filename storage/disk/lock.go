package disk

import "errors"

// ErrLocked is returned by TryLock and TryLockShared if another process holds a conflicting lock on the file.
var ErrLocked = errors.New("locked")
