package machine

// Notice asks the engines that share a log to act on an instance. It stays in the log until one of them has.
type Notice struct {
	Kind     NoticeKind
	Instance string
	// Tag distinguishes the notices of one instance, whatever their kinds. It has no "#".
	Tag string
}

// NoticeKind says what a Notice asks for.
type NoticeKind string

// The kinds, as they stand in the tables.
const (
	// UndoRequested: the saga is to be undone.
	UndoRequested NoticeKind = "(undo)"
	// TimedOut: the saga is to be undone, unless it has succeeded.
	TimedOut NoticeKind = "(timeout)"
	// Signalled: a signal has come from a process that does not run the saga.
	Signalled NoticeKind = "(signal)"
	// Unreported: the coordinator has not acknowledged the saga's end.
	Unreported NoticeKind = "(report)"
)
