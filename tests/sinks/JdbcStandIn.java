import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.sql.Timestamp;
import java.util.Calendar;
import java.util.Collection;
import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.TimeZone;
import java.util.stream.Collectors;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.connect.connector.Task;
import org.apache.kafka.connect.data.Field;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.ConnectException;
import org.apache.kafka.connect.sink.SinkConnector;
import org.apache.kafka.connect.sink.SinkRecord;
import org.apache.kafka.connect.sink.SinkTask;

/** Stands in for the JDBC sink connectors, which are in no package: takes their settings of docs/guide/database-sinks.md, and upserts as they do. */
public class JdbcStandIn extends SinkConnector {
    private Map<String, String> settings;

    @Override public String version() { return "1"; }
    @Override public void start(Map<String, String> settings) { this.settings = settings; }
    @Override public Class<? extends Task> taskClass() { return Writer.class; }
    @Override public List<Map<String, String>> taskConfigs(int most) { return List.of(settings); }
    @Override public void stop() {}
    @Override public ConfigDef config() { return new ConfigDef(); }

    public static class Writer extends SinkTask {
        private Map<String, String> settings;
        private Connection connection;

        @Override public String version() { return "1"; }

        @Override public void start(Map<String, String> settings) {
            this.settings = settings;
            if (!settings.get("insert.mode").equals("upsert") || !settings.get("pk.mode").equals("record_value")) {
                throw new ConnectException("only upserts by fields of the value");
            }
            try {
                connection = DriverManager.getConnection(
                    settings.get("connection.url"), settings.get("connection.user"), settings.get("connection.password"));
                connection.setAutoCommit(false);
            } catch (SQLException error) {
                throw new ConnectException(error);
            }
        }

        /** Records of one schema are one batch. */
        @Override public void put(Collection<SinkRecord> records) {
            try {
                PreparedStatement batch = null;
                List<Field> fields = List.of();
                for (SinkRecord record : records) {
                    Struct value = (Struct) record.value();
                    if (batch == null || !value.schema().fields().equals(fields)) {
                        if (batch != null) {
                            batch.executeBatch();
                        }
                        fields = value.schema().fields();
                        batch = connection.prepareStatement(upsert(fields));
                    }
                    for (int i = 0; i < fields.size(); i++) {
                        Object content = value.get(fields.get(i));
                        if (content instanceof Date time) {
                            batch.setTimestamp(i + 1, new Timestamp(time.getTime()), Calendar.getInstance(TimeZone.getTimeZone("UTC")));
                        } else {
                            batch.setObject(i + 1, content);
                        }
                    }
                    batch.addBatch();
                }
                if (batch != null) {
                    batch.executeBatch();
                }
                connection.commit();
            } catch (SQLException error) {
                throw new ConnectException(error);
            }
        }

        private String upsert(List<Field> fields) {
            String names = fields.stream().map(field -> quoted(field.name())).collect(Collectors.joining(","));
            String places = fields.stream().map(field -> "?").collect(Collectors.joining(","));
            String keys = List.of(settings.get("pk.fields").split(",")).stream().map(Writer::quoted).collect(Collectors.joining(","));
            String changes = fields.stream().map(field -> quoted(field.name())).map(name -> name + "=EXCLUDED." + name).collect(Collectors.joining(","));
            return "INSERT INTO " + quoted(settings.get("table.name.format")) + " (" + names + ") VALUES (" + places + ") ON CONFLICT (" + keys
                + ") DO UPDATE SET " + changes;
        }

        private static String quoted(String name) { return '"' + name + '"'; }

        @Override public void stop() {
            try {
                if (connection != null) {
                    connection.close();
                }
            } catch (SQLException error) {
                throw new ConnectException(error);
            }
        }
    }
}
