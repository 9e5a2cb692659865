package protocol

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestHideCredentials(t *testing.T) {
	for id, want := range map[string]string{
		"root:a:b@c/d@tcp(db:3306)/shop":                         "***@tcp(db:3306)/shop",
		"root:x@tcp(a:1)/s,app:y@tcp(b:1)/t,credit":              "***@tcp(a:1)/s,***@tcp(b:1)/t,credit",
		"root@tcp(db:3306)/shop":                                 "***@tcp(db:3306)/shop",
		"root:x@unix(/run/mysqld/mysqld.sock)/shop":              "***@unix(/run/mysqld/mysqld.sock)/shop",
		"root:x@/shop":                                           "***@/shop",
		"tcp(db:3306)/shop":                                      "tcp(db:3306)/shop",
		"postgres://app:a/b@db:5432/shop":                        "postgres://***@db:5432/shop",
		"host=db user=app password='a \\' b' dbname=shop port=5": "host=db user=*** password=*** dbname=shop port=5",
		"jdbc:mysql://db:3306/shop":                              "jdbc:mysql://db:3306/shop",
		"jdbc:mysql://app:x@db:3306/shop":                        "jdbc:mysql://***@db:3306/shop",
		"jdbc:postgresql://db:5432/shop?user=app&password=x&a=b": "jdbc:postgresql://db:5432/shop?user=***&password=***&a=b",
		"jdbc:mysql://db:3306/shop?password=p@x/y&user=app":      "jdbc:mysql://db:3306/shop?password=***&user=***",
		"jdbc:postgresql://db:5432/shop?currentSchema=a":         "jdbc:postgresql://db:5432/shop?currentSchema=a",
		"jdbc:oracle:thin:@(DESCRIPTION=(ADDRESS=))":             "jdbc:oracle:thin:@(DESCRIPTION=(ADDRESS=))",
		"jdbc:oracle:thin:scott/tiger@db:1521:shop":              "jdbc:oracle:thin:***@db:1521:shop",
		"debit@v2": "debit@v2",
		"debit":    "debit",
		"":         "",
	} {
		require.Equal(t, want, HideCredentials(id))
	}
}

func TestHideCredentialsHidesEverySecretOfAURL(t *testing.T) {
	for query, want := range map[string]string{
		"sslpassword=x&ssl=true":             "sslpassword=***&ssl=true",
		"trustCertificateKeyStorePassword=x": "trustCertificateKeyStorePassword=***",
		"password2=x&secretKey=y":            "password2=***&secretKey=***",
		"password=a,b;c d,e&keyPassword=f,g": "password=***&keyPassword=***",
		"password=a;b,jdbc:mysql://db/other": "password=***,jdbc:mysql://db/other",
	} {
		require.Equal(t, "jdbc:mysql://db/shop?"+want, HideCredentials("jdbc:mysql://db/shop?"+query))
	}
}
