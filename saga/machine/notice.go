package machine

import "strconv"

// Notice is a request, stored in the saga log, for work on one saga (an instance),
// such as undoing it or reporting its end. Any process that shares the log can do
// the work, so the request survives the crash of its writer. The notice is removed
// when the work is done. See saga/DESIGN.md.
type Notice struct {
	Kind     NoticeKind
	Instance string
	// Tag identifies the notice among all notices of its instance, across kinds. It must not contain "#".
	Tag string
}

// NoticeKind is the kind of work that a Notice requests.
type NoticeKind string

// The kinds of notices, with the values that the tables store.
const (
	// UndoRequested asks to undo the saga.
	UndoRequested NoticeKind = "(undo)"
	// TimedOut asks to undo the saga, unless it has succeeded.
	TimedOut NoticeKind = "(timeout)"
	// Signalled asks to wake the saga, because a process that does not run it has
	// sent it a signal: a message that the saga can wait for, such as "payment
	// received".
	Signalled NoticeKind = "(signal)"
	// Unreported asks to report the saga's end, which the coordinator has not acknowledged.
	Unreported NoticeKind = "(report)"
	// RetryUndo asks the nodes to retry an undo that has failed.
	RetryUndo NoticeKind = "(retry)"
	// CheckSignals asks to pass the unread signals of an ended saga to the application.
	CheckSignals NoticeKind = "(unread)"
)

// EndNotice returns the notice of the given kind for the current end of an instance. An instance can end several times
// if it is restarted. The tag is Instance.Updated, the time of the latest start or
// restart, in base 36. So the tags of later ends sort after the tags of earlier
// ends.
func EndNotice(kind NoticeKind, i *Instance) Notice {
	tag := strconv.FormatInt(i.Updated.UnixMilli(), 36)
	if kind != Unreported { // One end can have notices of several kinds, which need different tags.
		tag += string(kind)
	}
	return Notice{Kind: kind, Instance: i.ID, Tag: tag}
}
