package differential

import "strings"

// dsnOptions lists groups of alternative DSN options. A DSN gets at most one choice from each group.
var dsnOptions = []struct {
	on      products
	percent int
	choices string
}{
	{mySQL, 50, "interpolateParams=true"},
	{mySQL, 50, "parseTime=true parseTime=true&loc=Asia%2FShanghai parseTime=true&timeTruncate=1s"},
	{mySQL, 20, "clientFoundRows=true"},
	{mySQL, 50, "multiStatements=true multiStatements=false"},
	{mySQL, 50, "tinyInt1IsBool=true"},
	{mySQL, 20, "columnsWithAlias=true"},
	{mySQL, 40, "time_zone=%27%2B08:00%27 time_zone=%27-03:30%27"},
	{mySQL, 30, "charset=latin1,utf8mb4 charset=utf8 collation=utf8mb4_bin"}, // seekdb lacks latin1, and falls back to utf8mb4
	{postgres, 70, "bytea_output=escape DateStyle=German DateStyle=SQL,DMY " + // one group, because pgx cannot read these formats in its text modes
		"default_query_exec_mode=exec default_query_exec_mode=simple_protocol default_query_exec_mode=describe_exec"},
	{postgres, 40, "TimeZone=Asia/Kathmandu TimeZone=America/New_York"},
	{postgres, 30, "IntervalStyle=sql_standard IntervalStyle=iso_8601"},
	{postgres, 30, "extra_float_digits=0 extra_float_digits=-5"},
	{sqlite, 30, "_time_format=sqlite _time_integer_format=unix"},
	{sqlite, 30, "_inttotime=1"},
	{sqlite, 30, "_texttotime=1"},
	{sqlite, 30, "_timezone=Asia/Shanghai"},
	{sqlite, 20, "_txlock=immediate"},
}

func (g *generator) newOptions() string {
	var options []string
	for _, o := range dsnOptions {
		if g.is(o.on) && g.chance(o.percent) {
			options = append(options, pick(g, strings.Fields(o.choices)...))
		}
	}
	return strings.Join(options, "&")
}
