// Package operator has the types of the HTTP API under /api/v2, and a [Client] for it. server/api responds with these
// types; the qiao commands and the web console show them.
package operator
