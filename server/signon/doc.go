// Package signon logs users in with OpenID Connect. It redirects the browser to the provider, verifies the callback,
// and returns the user's name and role. Sessions are in server/accounts.
package signon
