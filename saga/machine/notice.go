package machine

import "strconv"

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
	// RetryUndo: an undo has failed, and the nodes are to retry it.
	RetryUndo NoticeKind = "(retry)"
	// CheckSignals: the saga has ended, and its unread signals have yet to be passed to the application.
	CheckSignals NoticeKind = "(unread)"
)

// EndNotice returns the notice of a kind that belongs to the present end of an instance. Its tag is made from the time of
// the last restart, so the tags of later runs sort after those of earlier ones.
func EndNotice(kind NoticeKind, i *Instance) Notice {
	tag := strconv.FormatInt(i.Updated.UnixMilli(), 36)
	if kind != Unreported { // one end can have notices of several kinds
		tag += string(kind)
	}
	return Notice{Kind: kind, Instance: i.ID, Tag: tag}
}
