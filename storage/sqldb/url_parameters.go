package sqldb

import (
	"net/url"
	"slices"
	"strings"
)

// parameters holds the query of a store's URL. It tracks which parameters have been used, so that all others can be
// reported.
type parameters struct {
	all []parameter
	// unreadable is true if a part of the query is not properly encoded. That part is missing from all.
	unreadable bool
}

type parameter struct {
	name, value string
	// encoded is the value as it is written in the URL.
	encoded string
	used    bool
}

func parseParameters(u *url.URL) *parameters {
	p := &parameters{unreadable: u.Fragment != ""}
	for pair := range strings.SplitSeq(u.RawQuery, "&") {
		decoded, err := url.ParseQuery(pair)
		if err != nil {
			p.unreadable = true
		}
		_, encoded, _ := strings.Cut(pair, "=")
		for name := range decoded {
			p.all = append(p.all, parameter{name: name, value: decoded.Get(name), encoded: encoded})
		}
	}
	return p
}

// first returns the first value of the parameter with exactly this name, or "".
func (p *parameters) first(name string) string {
	for _, given := range p.all {
		if given.name == name {
			return given.value
		}
	}
	return ""
}

// last returns the last value of a parameter, which is the one that Java's drivers use. Like MariaDB's driver, it
// ignores the letter case of the name.
func (p *parameters) last(name string) (value string, found bool) {
	for _, given := range slices.Backward(p.all) {
		if strings.EqualFold(given.name, name) {
			return given.value, true
		}
	}
	return "", false
}

// isOff reports whether a Boolean parameter is present and false.
func (p *parameters) isOff(name string) bool {
	value, _ := p.last(name)
	return slices.Contains([]string{"false", "no", "0"}, strings.ToLower(value))
}

// isOn reports whether a Boolean parameter is present and not false. It needs no value, as in "?ssl".
func (p *parameters) isOn(name string) bool {
	_, found := p.last(name)
	return found && !p.isOff(name)
}

// markUsed keeps the named parameters, in any letter case, out of the result of ignored.
func (p *parameters) markUsed(names ...string) {
	for i, given := range p.all {
		if containsFold(names, given.name) {
			p.all[i].used = true
		}
	}
}

// take is like first, and marks the parameter as used if it has a value.
func (p *parameters) take(name string) string {
	value := p.first(name)
	if value != "" {
		p.markUsed(name)
	}
	return value
}

// ignored returns the sorted names of the unused parameters that may concern security.
func (p *parameters) ignored() (names []string) {
	for _, given := range p.all {
		if !given.used && !containsFold(harmlessParameters, given.name) {
			names = append(names, given.name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func containsFold(names []string, name string) bool {
	return slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, name) })
}

// harmlessParameters lists common parameters that only tune Java's drivers. A list of the parameters about security
// would miss misspellings, and those of future drivers.
var harmlessParameters = strings.Fields(`
	allowMultiQueries ApplicationName assumeMinServerVersion autoReconnect autoReconnectForPools autosave binaryTransfer
	cacheCallableStmts cachePrepStmts cacheResultSetMetadata cacheServerConfiguration characterEncoding characterSetResults
	connectionCollation connectionTimeZone connectTimeout defaultFetchSize defaultRowFetchSize elideSetAutoCommits
	failOverReadOnly hostRecheckSeconds loadBalanceHosts loginTimeout maintainTimeStats maxReconnects nullCatalogMeansCurrent
	nullDatabaseMeansCurrent preferQueryMode preparedStatementCacheQueries prepareThreshold prepStmtCacheSize
	prepStmtCacheSqlLimit reWriteBatchedInserts rewriteBatchedStatements serverTimezone socketTimeout stringtype
	targetServerType tcpKeepAlive tcpNoDelay tinyInt1isBit useAffectedRows useBulkStmts useCompression useCursorFetch
	useInformationSchema useJDBCCompliantTimezoneShift useLegacyDatetimeCode useLocalSessionState useServerPrepStmts
	useUnicode zeroDateTimeBehavior`)
