package operator

import (
	"slices"
	"time"
)

// Role is a user's level of permission. The roles are read, operate and administer, and each includes the ones before
// it.
type Role string

const (
	// Read allows viewing transactions, locks, services and settings.
	Read Role = "read"
	// Operate also allows acting on transactions.
	Operate Role = "operate"
	// Administer also allows changing accounts, and revoking the sessions and tokens of other users.
	Administer Role = "administer"
)

// Roles lists all roles, from the least to the most privileged.
var Roles = []Role{Read, Operate, Administer}

// Includes reports whether r grants all permissions of the needed role.
func (r Role) Includes(needed Role) bool {
	return slices.Contains(Roles, r) && slices.Index(Roles, r) >= slices.Index(Roles, needed)
}

// Kinds of audit record for changes of accounts and credentials.
const (
	AddAccount     Kind = "add-account"
	ChangeRole     Kind = "change-role"
	ChangePassword Kind = "change-password"
	RemoveAccount  Kind = "remove-account"
	AddToken       Kind = "add-token"
	RemoveToken    Kind = "remove-token"
	// ChangeCredentials records a change of applications' credentials, in the credentials-file of the server that
	// Record.From names.
	ChangeCredentials Kind = "change-credentials"
)

// Self describes the user who made the request, and the ways to log in to the server.
type Self struct {
	// Protected is true if the server has accounts, and therefore requires a login.
	Protected bool `json:"protected"`
	// Name and Role are absent if the user is not logged in.
	Name string `json:"name,omitempty"`
	Role Role   `json:"role,omitempty"`
	// Local is true if the user has an account with a password on this server.
	Local bool `json:"local,omitempty"`
	// SignOn is the URL of the OpenID Connect login page, if single sign-on is configured.
	SignOn string `json:"signOn,omitempty"`
	// FirstToken is the path, on the server's machine, of the file that holds the token for creating the first account.
	FirstToken string `json:"firstToken,omitempty"`
}

// Login is a request to log in with a user name and password.
type Login struct {
	Name     string `json:"name"`
	Password string `json:"password"`
}

// FirstAccount is a request to create the first administrator. It is authorized by the token that the server has
// written to a file.
type FirstAccount struct {
	Token    string `json:"token"`
	Name     string `json:"name"`
	Password string `json:"password"`
}

// NewPassword is a request to change the password of the logged-in user.
type NewPassword struct {
	Old string `json:"old"`
	New string `json:"new"`
}

// Account describes a user who has a password on this server.
type Account struct {
	Name string `json:"name"`
	Role Role   `json:"role"`
	// Revision counts the changes of the account.
	Revision uint64 `json:"revision"`
	// Sessions is the number of the account's open sessions.
	Sessions int `json:"sessions"`
}

// NewAccount is a request to create an account.
type NewAccount struct {
	Name     string `json:"name"`
	Role     Role   `json:"role"`
	Password string `json:"password"`
}

// AccountChange is a request to change an account. Absent fields are left unchanged.
type AccountChange struct {
	Role Role `json:"role,omitempty"`
	// Password is the new password. Setting it also revokes the account's sessions and tokens.
	Password string `json:"password,omitempty"`
	// Revision, if not 0, is the revision that the administrator last saw. The change is refused if the account has
	// changed since.
	Revision uint64 `json:"revision,omitempty"`
}

// Token describes an access token for commands and scripts, without its secret.
type Token struct {
	ID string `json:"id"`
	// About describes the token's purpose, and Name is its owner.
	About string    `json:"about"`
	Name  string    `json:"name"`
	Role  Role      `json:"role"`
	Made  time.Time `json:"made"`
	Ends  time.Time `json:"ends"`
}

// NewToken is a request to create an access token.
type NewToken struct {
	About string `json:"about"`
	// Role defaults to the role of the user who creates the token, and cannot exceed that role.
	Role Role `json:"role,omitempty"`
	// Days is how long the token is valid. The default is 90, and the maximum is 366.
	Days int `json:"days,omitempty"`
}

// MadeToken is a newly created token with its secret. The server does not store the secret, and cannot show it again.
type MadeToken struct {
	Token
	Secret string `json:"secret"`
}

// Done is the response to a successful request that has no other result.
type Done struct {
	Done bool `json:"done"`
}
