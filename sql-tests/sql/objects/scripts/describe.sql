-- Every command of psql that describes objects. What they print of built-in objects is tested in `listings.rs`.
\set ECHO errors
\i sql-tests/sql/slt/catalog/everything.sql
\set ECHO all
\d customer
\d+ customer
\d customer_id_seq
\d+ customer_id_seq
\d customer_pkey
\d+ customer_pkey
\d customer_mail_key
\d+ customer_mail_key
\d by_name
\d+ by_name
\d by_start
\d+ by_start
\d by_notes
\d+ by_notes
\d by_likeness
\d+ by_likeness
\d by_ticket
\d+ by_ticket
\d by_change
\d+ by_change
\d tickets
\d+ tickets
\d shop.sale
\d+ shop.sale
\d shop.sale_id_seq
\d+ shop.sale_id_seq
\d shop.once
\d+ shop.once
\d shop.address
\d+ shop.address
\d "Odd Name".*
\d+ "Odd Name".*
\d reading
\d+ reading
\d reading_2024
\d+ reading_2024
\d reading_2024_a
\d+ reading_2024_a
\d reading_other
\d+ reading_other
\d reading_pkey
\d+ reading_pkey
\d by_value
\d+ by_value
\d reading_2024_value_idx
\d+ reading_2024_value_idx
\d reading_other_pkey
\d+ reading_other_pkey
\d glad
\d+ glad
\d shop.turnover
\d+ shop.turnover
\d moods
\d+ moods
\d one_mood
\d+ one_mood
\d
\dt
\di
\dm
\ds
\dv
\dE
\dtvs shop.*
\dP
\dPi
\dPt
\dPn
\dPtn reading*
-- Sizes differ. With -z, sed prints nothing before its input ends.
\o | sed -zE 's/[|][0-9]+ (bytes|kB|MB)/|size/g'
\d+
\dt+
\di+
\dm+
\ds+
\dv+
\dE+
\dtivs+ shop.*
\dP+
\dPi+
\dPt+
\dPn+
\o
\da
\da total
\dd
\dd shop.*
\ddp
\ddp Odd*
\dp
\dp shop.*
\z customer
\z "Odd Name".*
\dX
\drds
\dl
\dl+
\dA
\dA+
\dA g*
\dA+ g*
\dc
\dc+
\dD
\dD+
\dD shop.*
\dD+ shop.*
\des
\des+
\det
\det+
\deu
\deu+
\dew
\dew+
\df
\df+
\df shop.*
\df+ shop.*
\dfa
\dfa+
\dfn
\dfn+
\dfp
\dfp+
\dft
\dft+
\dfw
\dfw+
\dfnt
\dfnt+
\df plus int int
\df+ plus int int
\df * mood
\df+ * mood
\dg ev_*
\dg+ ev_*
\du ev_*
\du+ ev_*
\do
\do+
\dO
\dO+
\dRp
\dRp+
\dRs
\dRs+
\dT
\dT+
\dT shop.*
\dT+ shop.*
\dy
\dy+
\dF english
\dF+ english
\dF simple
\dF+ simple
\dFd simple
\dFd+ simple
\dFd english*
\dFd+ english*
\dFp
\dFp+
\dFt simple
\dFt+ simple
\dFt snowball
\dFt+ snowball
\dx (citext|hstore|pg_trgm|plpgsql|uuid-ossp)
\dx+ plpgsql
\dx+ uuid-ossp
\dn (public|shop|extras|"Odd Name")
\dn+ (public|shop|extras|"Odd Name")
\sf plus
\sf+ plus
\sf split
\sf+ split
\sf shop.sales_of(int)
\sf+ shop.sales_of(int)
\sf touch
\sf+ touch
\sf first_of(anyarray)
\sf+ first_of(anyarray)
\sv glad
\sv+ glad
\sv shop.turnover
\sv+ shop.turnover
\dconfig (search_path|datestyle|statement_timeout)
\dconfig+ (search_path|datestyle|statement_timeout)
-- Built-in objects belong to a user with another name.
\o | sed -zE 's/[|](pyql|test)([|]|\n)/|owner\2/g; s/[|][0-9]+ (bytes|kB|MB)/|size/g'
\dL
\dL+
\db
\db+
\o
-- The name and the locale of the database differ, and here it has no privileges for PUBLIC.
\o | cut -s -d'|' -f3-5,7,8,11- | sed -z ''
\l :DBNAME
\l+ :DBNAME
\o
-- So does the number of the temporary schema.
CREATE TEMP TABLE scratch (id int PRIMARY KEY);
\o | sed -zE 's/pg_temp_[0-9]+/pg_temp/g'
\d scratch
\d+ scratch
\dti scratch*
\o
