// Package sidebyside runs this project's coordinator and an unmodified Java one on
// the same tables, for the same clients.
//
// Its job is to transactions begun on one are finished on the other, in every way, also when either is killed; a
// fleet moves from one to the other and back under load; and where Java's own races lose something, the scenario that
// shows it.
package sidebyside
