import java.net.InetSocketAddress;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.iceberg.CatalogUtil;
import org.apache.iceberg.hadoop.HadoopCatalog;
import org.apache.iceberg.inmemory.InMemoryCatalog;
import org.apache.iceberg.rest.RESTCatalogAdapter;
import org.apache.iceberg.rest.RESTCatalogServlet;
import org.eclipse.jetty.ee10.servlet.ServletContextHandler;
import org.eclipse.jetty.server.Server;

/** Serves Iceberg's REST protocol. Arguments: PORT DIRECTORY. */
public class IcebergCatalog {
  public static void main(String[] args) throws Exception {
    var type = args[1].matches("(s3|gs|abfss)://.*") ? InMemoryCatalog.class : HadoopCatalog.class;
    var tables = CatalogUtil.loadCatalog(type.getName(), "test", Map.of("warehouse", args[1]), new Configuration());
    var handler = new ServletContextHandler();
    handler.addServlet(new RESTCatalogServlet(new RESTCatalogAdapter(tables)), "/*");
    var server = new Server(new InetSocketAddress("127.0.0.1", Integer.parseInt(args[0])));
    server.setHandler(handler);
    server.start();
    server.join();
  }
}
