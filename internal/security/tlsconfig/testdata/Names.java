import java.util.HexFormat;
import javax.security.auth.x500.X500Principal;

/** Prints encoded distinguished names, each with the text from which Kafka derives a principal. */
public class Names {
    public static void main(String[] args) {
        for (var name : new String[] {
            "CN=alice",
            "CN=#1e0c004a00fc007200670065006e, O=#14044bf66c6e", // a BMPString and a TeletexString
            "CN=writeuser, OU=Unknown, O=Unknown, L=Unknown, ST=Unknown, C=Unknown",
            "C=DE, O=Example, CN=reversed",
            "CN=a, OU=one, OU=two, DC=example, DC=com",
            "CN=multi + OU=valued + UID=7, O=Example",
            "EMAILADDRESS=alice@example.com, SERIALNUMBER=42, T=Engineer, STREET=Main Street, CN=alice",
            "CN=\"Smith, John\", O=\"a+b=c;<d>#e\"",
            "CN=quote\\\" and backslash\\\\",
            "CN=\\ padded\\ , O=\\#hash",
            "CN=J\u00fcrgen \u6771\u4eac",
            "CN=#1403616263",
            "1.2.3.4=#020101, CN=oid",
        }) {
            var principal = new X500Principal(new X500Principal(name).getEncoded());
            System.out.println(HexFormat.of().formatHex(principal.getEncoded()) + " " + principal.getName());
        }
    }
}
