// Package signon logs users in to the console with OpenID Connect. [Provider.Begin] returns the URL that sends the
// browser to the identity provider. [Provider.End] verifies the callback, and returns the user's name and role. The
// sessions that follow a login are managed by server/accounts.
package signon
