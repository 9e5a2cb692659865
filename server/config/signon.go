package config

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/qiao-tx/qiao/server/operator"
)

// SignOn holds the settings for single sign-on with an OpenID Connect provider.
type SignOn struct {
	// Issuer is the provider's issuer URL. If it is empty, single sign-on is disabled.
	Issuer string
	// ClientID and the secret in ClientSecretFile identify this server to the provider.
	ClientID, ClientSecretFile string
	// URL is where browsers reach this server's console.
	URL string
	// Scopes is a comma-separated list of the scopes to request from the provider.
	Scopes string
	// NameClaim is the claim that holds the user's name. RoleClaim is the claim that determines the user's role.
	NameClaim, RoleClaim string
	// Read, Operate and Administer are comma-separated lists of the RoleClaim values that grant each role.
	Read, Operate, Administer string
}

func (s *SignOn) settings() []Setting {
	roleHelp := "comma-separated values of sign-on.role-claim that give the role "
	return []Setting{
		{"sign-on.issuer", "issuer URL of the OpenID Connect provider for single sign-on; empty for none", asText(&s.Issuer), nil},
		{"sign-on.client-id", "this server's client id at the provider", asText(&s.ClientID), nil},
		{"sign-on.client-secret-file", "file with the client's secret; empty for a public client", asText(&s.ClientSecretFile), nil},
		{"sign-on.url", "address at which browsers reach the console; the provider must allow /api/v2/session/signed-on below it as a redirect URI", asText(&s.URL), nil},
		{"sign-on.scopes", "comma-separated scopes to ask the provider for", asList(&s.Scopes), nil},
		{"sign-on.name-claim", "claim that holds the user's name", asText(&s.NameClaim), nil},
		{"sign-on.role-claim", "claim, a string or a list, that determines the user's role; a.b means the claim b nested in a", asText(&s.RoleClaim), nil},
		{"sign-on.read", roleHelp + "read; * for every user of the provider", asList(&s.Read), nil},
		{"sign-on.operate", roleHelp + "operate", asList(&s.Operate), nil},
		{"sign-on.administer", roleHelp + "administer", asList(&s.Administer), nil},
	}
}

// splitList splits a comma-separated text. It trims spaces and drops empty items.
func splitList(text string) (all []string) {
	for part := range strings.SplitSeq(text, ",") {
		part = strings.TrimSpace(part)
		if part != "" {
			all = append(all, part)
		}
	}
	return all
}

// Roles returns, for each role, the values of RoleClaim that grant it.
func (s *SignOn) Roles() map[operator.Role][]string {
	return map[operator.Role][]string{operator.Read: splitList(s.Read), operator.Operate: splitList(s.Operate), operator.Administer: splitList(s.Administer)}
}

// ScopeList returns Scopes as a slice.
func (s *SignOn) ScopeList() []string { return splitList(s.Scopes) }

// Return returns the redirect URI, to which the provider sends the browser after a login.
func (s *SignOn) Return() string { return strings.TrimSuffix(s.URL, "/") + "/api/v2/session/signed-on" }

func (s *SignOn) validate() error {
	if s.Issuer == "" {
		if s.ClientID != "" || s.URL != "" {
			return errors.New("sign-on.issuer is missing: it is the address of the OpenID Connect provider")
		}
		return nil
	}
	addresses := map[string]string{"sign-on.issuer": s.Issuer, "sign-on.url": s.URL}
	for key, address := range addresses {
		if !isHTTPURL(address) {
			return fmt.Errorf("%s %q: want an address such as https://login.example.org", key, address)
		}
	}
	switch {
	case s.ClientID == "":
		return errors.New("sign-on.client-id is missing: the OpenID Connect provider gives it to this server")
	case s.Read == "" && s.Operate == "" && s.Administer == "":
		return errors.New("sign-on.read, sign-on.operate and sign-on.administer are empty: nobody could log in; name the groups that have these roles")
	}
	return nil
}

// isHTTPURL reports whether address is an http or https URL with a host.
func isHTTPURL(address string) bool {
	u, err := url.Parse(address)
	if err != nil {
		return false
	}
	return (u.Scheme == "https" || u.Scheme == "http") && u.Host != ""
}
