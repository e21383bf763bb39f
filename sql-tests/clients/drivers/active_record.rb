# Active Record as Rails uses it. The variables PGHOST, PGPORT, PGUSER, PGPASSWORD and PGDATABASE
# name an empty database. Exits with the number of failed topics.

require "active_record"
require "stringio"

ActiveRecord::Base.establish_connection(adapter: "postgresql", database: ENV.fetch("PGDATABASE"))
ActiveRecord::Migration.verbose = false

SCHEMA = File.join(__dir__, "active_record_schema.rb")

class CreateShop < ActiveRecord::Migration[6.1]
  def change
    enable_extension "hstore"
    create_table :authors, comment: "Who writes" do |t|
      t.string :name, null: false, limit: 40, index: { unique: true }
      t.integer :books_count, :lock_version, default: 0, null: false
      t.timestamps
    end
    create_table :books, id: :uuid do |t|
      t.references :author, foreign_key: { on_delete: :cascade }
      t.string :title, comment: "As printed"
      t.decimal :price, precision: 8, scale: 2, default: "9.5"
      t.string :tags, array: true, default: []
      t.jsonb :data, default: {}, index: { using: :gin }
      t.index "lower(title)", name: "by_title", where: "price > 0"
      t.check_constraint "price >= 0", name: "no_debt"
    end
    create_table :devices do |t|
      t.inet :address, default: "10.0.0.1"
      t.cidr :network
      t.macaddr :card
      t.int4range :ports
      t.daterange :lease
      t.tstzrange :uptime
      t.bit :flags, limit: 4, default: "0101"
      t.bit_varying :mask, limit: 8
      t.money :cost, default: "1.5"
      t.tsvector :words
      t.point :place
      t.xml :manual
      t.interval :period
      t.hstore :labels
      t.binary :image
    end
  end
end

class ChangeShop < ActiveRecord::Migration[6.1]
  def change
    rename_table :devices, :machines
    rename_column :books, :title, :name
    add_column :books, :pages, :integer, default: 1, null: false
    change_column_default :books, :pages, from: 1, to: 2
    add_index :books, %i[author_id pages], order: { pages: :desc }
  end
end

class Author < ActiveRecord::Base
  has_many :books, dependent: :destroy
end

class Book < ActiveRecord::Base
  belongs_to :author, counter_cache: true
end

class Device < ActiveRecord::Base
  attribute :period, :interval
end

def same(expected, found)
  raise "expected #{expected.inspect}, found #{found.inspect}" unless expected == found
end

def fails(kind)
  yield
  raise "expected #{kind}"
rescue kind
  nil
end

def connection = ActiveRecord::Base.connection

# Without comments, and without the schema that each data cluster has.
def dump
  source = ActiveRecord.version >= Gem::Version.new("7.2") ? connection.pool : connection
  ActiveRecord::SchemaDumper.dump(source, StringIO.new).string.gsub(/^#.*/, "").lstrip
    .sub(%(  create_schema "pyql"\n\n), "")
end

# The recorded schema is from version 6.1. Later versions spell a few things differently.
def recorded_schema
  text = File.read(SCHEMA)
  return text if ActiveRecord::VERSION::MAJOR < 7

  text.sub("Schema.", "Schema[#{ActiveRecord::Migration.current_version}].").sub("do\n\n", "do\n")
      .gsub(" precision: 6,", "").sub(">= (0)", ">= 0")
end

def migrations
  CreateShop.migrate(:up)
  before = dump
  ChangeShop.migrate(:up)
  same ["machines_pkey", "public.machines_id_seq"],
       [connection.select_value("SELECT conname FROM pg_constraint WHERE conrelid = 'machines'::regclass"),
        connection.pk_and_sequence_for("machines").last.to_s]
  ChangeShop.migrate(:down)
  same before, dump
end

def schema_dump
  expected = recorded_schema
  same expected, dump
  CreateShop.migrate(:down)
  # Since version 7.1, a dump of pyql begins with this call.
  connection.create_schema("pyql") if connection.schema_exists?("pyql")
  load SCHEMA
  same expected, dump
end

def associations
  ann = Author.create!(name: "Ann", books: [Book.new(title: "A", tags: %w[x y]), Book.new(title: "B", data: { a: 1 })])
  Author.create!(name: "Bob")
  same 2, ann.reload.books_count
  same({ "Ann" => 19, "Bob" => 0 }, Author.left_joins(:books).group(:name).sum(:price))
  same [%w[A B]], Author.eager_load(:books).where(books: { price: 9..10 }).limit(1).map { |it| it.books.map(&:title).sort }
  same ["Bob"], Author.where.missing(:books).pluck(:name)
  same %w[A B], [Book.find_by("? = ANY(tags)", "y"), Book.find_by("data @> ?", { a: 1 }.to_json)].map(&:title)
  same 1, Book.joins(:author).where(authors: { name: "Ann" }).order(:title).limit(1).update_all(price: 1)
  now = { created_at: Time.now, updated_at: Time.now }
  same 2, Author.upsert_all([{ name: "Bob", **now }, { name: "Cy", **now }], unique_by: :name).length
  same 3, Author.find_each(batch_size: 2).count
end

def transactions
  ann, stale = Array.new(2) { Author.find_by!(name: "Ann") }
  Author.transaction(isolation: :repeatable_read) do
    ann.lock!.update!(name: "Anne")
    fails(ActiveRecord::RecordNotUnique) { Author.transaction(requires_new: true) { Author.create!(name: "Bob") } }
  end
  fails(ActiveRecord::StaleObjectError) { stale.update!(name: "Annie") }
  fails(ActiveRecord::InvalidForeignKey) { Book.update_all(author_id: 999) }
  fails(ActiveRecord::NotNullViolation) { Author.create! }
  fails(ActiveRecord::ValueTooLong) { Author.create!(name: "x" * 41) }
  same [true, true], [connection.get_advisory_lock(7), connection.release_advisory_lock(7)]
end

def types
  values = {
    address: IPAddr.new("::1"), network: IPAddr.new("10.1.0.0/16"), card: "08:00:2b:01:02:03", ports: 80...90,
    lease: Date.new(2024, 1, 1)...Date.new(2024, 2, 1), uptime: Time.utc(2024)..Time.utc(2025), flags: "1100", mask: "101",
    cost: BigDecimal("1234.56"), words: "'cat' 'fat'", place: ActiveRecord::Point.new(1.0, 2.5), manual: "<a>b</a>",
    period: 1.month + 2.hours, labels: { "a" => "b c", "d" => nil }, image: "\0\xff".b
  }
  same values, Device.create!(values).reload.slice(*values.keys).symbolize_keys
  same 1, Device.where(values.slice(:address, :card, :ports, :cost, :flags)).count
  same 1, Device.where("network >> ? AND ports @> ?::int AND words @@ to_tsquery(?)", "10.1.2.3", 85, "cats").count
end

def fixtures
  connection.insert_fixtures_set({ "authors" => [{ "id" => 50, "name" => "Di", "created_at" => Time.now, "updated_at" => Time.now }] }, ["books"])
  connection.reset_pk_sequence!("authors")
  same 51, Author.create!(name: "Ed").id
  connection.truncate_tables("authors", "books")
  same 0, Author.count
  connection.reset!
end

failed = %i[migrations schema_dump associations transactions types fixtures].count do |topic|
  send(topic)
  false
rescue StandardError => e
  warn "--- #{topic}", e.message, e.backtrace.grep(/#{File.basename(__FILE__)}/)
  true
end
exit failed
