// Package operator defines the request and response types of the HTTP API under /api/v2, and a [Client] for that API.
// server/api responds with these types, and the qiao commands and the web console display them. Start reading at
// [Client] and [Transaction].
//
// The comments of the JSON types and their fields are also the descriptions in server/api/openapi.json. Run "make docs"
// after changing them.
package operator
